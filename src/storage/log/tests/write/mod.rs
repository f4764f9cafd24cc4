//! Appends of leaders and followers.

mod appending;
mod following;
mod transactional_appends;
mod validating;
