//! Appends of leaders and followers.

mod appending;
mod following;
mod setting_aside;
mod transactional_appends;
mod validating;
