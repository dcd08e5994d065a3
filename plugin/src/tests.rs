//! Tests that span several modules.

#[cfg(unix)]
mod stored_formats;
#[cfg(unix)]
mod wording;
