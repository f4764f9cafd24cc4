//! A store that is misconfigured, slow or away, or that damages and loses objects.

mod connecting;
mod damage;
mod missing;
mod outages;
mod proxy;
mod salvage;
mod unfinished_copy;
mod uploads;
