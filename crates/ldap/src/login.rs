//! The forms in which users type their name.

const LOGIN_BYTES_MAX: usize = 256;

/// `user`, `user@realm` or `DOMAIN\user`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub(crate) user: String,
    /// The realm or the domain.
    pub(crate) qualifier: Option<String>,
    /// All of `user@realm`, which can itself be a user's name.
    pub(crate) principal: Option<String>,
}

impl Login {
    /// `None` if the text cannot name a user.
    pub fn parse(typed: &str) -> Option<Self> {
        let typed = typed.trim();
        if typed.len() > LOGIN_BYTES_MAX || typed.chars().any(char::is_control) {
            return None;
        }

        let (user, qualifier, principal) = match (typed.split_once('\\'), typed.rsplit_once('@')) {
            (Some((domain, user)), _) => (user, Some(domain), None),
            (None, Some((user, realm))) => (user, Some(realm), Some(typed)),
            (None, None) => (typed, None, None),
        };

        (!user.is_empty()).then(|| Self {
            user: user.to_owned(),
            qualifier: qualifier.map(str::to_lowercase),
            principal: principal.map(str::to_owned),
        })
    }

    /// The realm or the domain, in lower case.
    pub fn qualifier(&self) -> Option<&str> {
        self.qualifier.as_deref()
    }

    /// Whether it has the form `user@realm`.
    pub fn has_realm(&self) -> bool {
        self.principal.is_some()
    }

    /// The login within a provider, whose name may stand for the realm or the domain.
    pub fn within(&self, provider: &str) -> Self {
        if self.qualifier() != Some(provider) {
            return self.clone();
        }
        Self::parse(&self.user).unwrap_or_else(|| self.clone())
    }
}
