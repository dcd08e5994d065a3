//! Scoped credentials from `lend` and `sudo`.

mod dotfiles;
mod environment;
mod lend;
mod login_shells;
mod nested_lend;
mod notifications;
mod prompts;
pub(crate) mod sudo;
