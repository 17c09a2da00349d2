//! What `ottla users` and the console share: the rights of a new user, and its client files.

mod files;
mod rights;

pub use files::{ClientFiles, new_password, properties_text};
pub use rights::{Granted, UserRights, check_default_group, grant, is_super_user, word, words};

use crate::Error;

/// Checks that `user` can be a file's name, and is not that of clients which have not logged in.
pub fn check_name(user: &str) -> Result<(), Error> {
    let is_plain = user.chars().all(|it| it.is_ascii_alphanumeric() || "._-@".contains(it));
    if !is_plain || !user.starts_with(char::is_alphanumeric) || user == "ANONYMOUS" {
        let rule = "a user's name has letters, digits and ._-@, and is not ANONYMOUS";
        return Err(Error::Invalid(rule.to_owned()));
    }
    Ok(())
}
