//! Finds a user, decides whether their account is disabled, and checks their password.

use ldap3::Scope;
use novacron_model::identity::ldap::DirectoryUser;
use novacron_model::{Error, Result, Time};

use crate::connection::{INVALID_CREDENTIALS, SUCCESS, Search};
use crate::entry::{Entry, equals, escape};
use crate::{Directory, Login};

/// The attributes with an entry's UUID: in Active Directory, in RFC 4530, and in 389 Directory
/// Server.
const ID_ATTRIBUTES: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];
const OTHER_ATTRIBUTES: [&str; 11] = [
    "displayName",
    "cn",
    "mail",
    "userAccountControl",
    "accountExpires",
    "objectSid",
    "primaryGroupID",
    "gidNumber",
    "nsAccountLock",
    "pwdAccountLockedTime",
    "shadowExpire",
];

/// `ADS_UF_ACCOUNTDISABLE` in `userAccountControl`.
const ACCOUNT_DISABLED: i64 = 0x2;
/// `accountExpires` counts 100 ns since 1601.
const TICKS_PER_MILLISECOND: i64 = 10_000;
const MILLISECONDS_FROM_1601_TO_1970: i64 = 11_644_473_600_000;
const MILLISECONDS_PER_DAY: i64 = 86_400_000;
/// OpenLDAP's value of `pwdAccountLockedTime` for a lock that only an administrator can lift.
const LOCKED_BY_ADMINISTRATOR: &str = "000001010000Z";

/// Besides `invalidCredentials`, servers refuse a locked account or one without a password with
/// `constraintViolation`, `inappropriateAuthentication` or `unwillingToPerform`.
const OTHER_REFUSALS: [u32; 3] = [19, 48, 53];
/// Active Directory's reasons for refusing a correct password: it has expired, or must be changed.
const PASSWORD_EXPIRED: [&str; 2] = ["data 532,", "data 773,"];

/// A user who was found in the directory.
#[derive(Debug, Clone)]
pub struct UserEntry {
    pub user: DirectoryUser,
    pub(crate) entry: Entry,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordCheck {
    Correct,
    Wrong,
    /// It is correct, but must be changed before it can be used.
    Expired,
}

impl Directory {
    /// Finds the user with this name. Fails with a conflict if several have it.
    pub async fn find_user(&mut self, login: &Login, now: Time) -> Result<Option<UserEntry>> {
        // A realm without a dot always names a provider, which may come to be a tenant's.
        if login.has_realm() && login.qualifier().is_some_and(|realm| !realm.contains('.')) {
            return Ok(None);
        }

        let attribute = self.schema.user_attribute.clone();
        let principal_attribute =
            if self.schema.is_active_directory { "userPrincipalName" } else { &attribute };
        // As in Windows, an explicit principal name comes before `name@domain`.
        if let Some(principal) = &login.principal
            && let Some(found) = self.find(&equals(principal_attribute, principal), now).await?
        {
            return Ok(Some(found));
        }

        if login.qualifier.as_ref().is_some_and(|name| !self.schema.domain_names.contains(name)) {
            return Ok(None);
        }
        self.find(&equals(&attribute, &login.user), now).await
    }

    /// Finds the user with this [`DirectoryUser::subject`].
    pub async fn find_subject(&mut self, subject: &str, now: Time) -> Result<Option<UserEntry>> {
        self.find(&format!("({subject})"), now).await
    }

    /// Finds the only user that matches `condition`. One whom the user filter excludes is returned
    /// as disabled.
    async fn find(&mut self, condition: &str, now: Time) -> Result<Option<UserEntry>> {
        let class = if self.schema.is_active_directory {
            "(objectClass=user)(!(objectClass=computer))"
        } else {
            ""
        };
        let name_attribute = self.schema.user_attribute.as_str();
        let search = Search {
            base: &self.spec.base,
            scope: Scope::Subtree,
            filter: &format!("(&{class}{condition})"),
            attributes: &[&ID_ATTRIBUTES[..], &OTHER_ATTRIBUTES, &[name_attribute, "uid"]].concat(),
            limit: 2,
        };

        let mut entries = self.connection.search(search).await?;
        if let [first, second] = entries.as_slice() {
            let message = format!("both {:?} and {:?} have this name", first.dn, second.dn);
            return Err(Error::conflict(message).hint("narrow the base or change the attribute"));
        }
        let Some(entry) = entries.pop() else { return Ok(None) };

        // Without it, a disabled account would look enabled.
        if self.schema.is_active_directory && entry.number("userAccountControl").is_none() {
            return Err(unreadable(&entry, "userAccountControl"));
        }

        let mut user = describe(&entry, name_attribute, now)?;
        if let Some(filter) = &self.spec.user_filter
            && user.disabled_reason.is_none()
            && self.connection.read(&entry.dn, filter, &["1.1"]).await?.is_none()
        {
            user.disabled_reason = Some("the account does not match the user filter".to_owned());
            user.is_excluded = true;
        }
        Ok(Some(UserEntry { user, entry }))
    }

    /// Binds as the user, and then as the search account again.
    pub async fn check_password(
        &mut self,
        found: &UserEntry,
        password: &str,
    ) -> Result<PasswordCheck> {
        // Servers accept an empty password as an anonymous bind (RFC 4513, section 5.1.2), and some
        // stop reading at a NUL.
        if password.is_empty() || password.contains('\0') || found.user.dn.is_empty() {
            return Ok(PasswordCheck::Wrong);
        }

        let result = self.connection.bind(&found.user.dn, password).await?;
        let check = match result.rc {
            SUCCESS => PasswordCheck::Correct,
            INVALID_CREDENTIALS
                if PASSWORD_EXPIRED.iter().any(|data| result.text.contains(data)) =>
            {
                PasswordCheck::Expired
            }
            INVALID_CREDENTIALS => PasswordCheck::Wrong,
            code if OTHER_REFUSALS.contains(&code) => PasswordCheck::Wrong,
            _ => return Err(Error::unavailable(format!("cannot check the password: {result}"))),
        };

        let rebound = self.connection.bind_search_account(&self.spec, &self.bind_password).await;
        rebound.map_err(|error| Error::unavailable(error.message))?;
        Ok(check)
    }
}

fn unreadable(entry: &Entry, attribute: &str) -> Error {
    Error::unavailable(format!("{:?} has no readable {attribute}", entry.dn))
        .hint("allow the search account to read it")
}

fn describe(entry: &Entry, name_attribute: &str, now: Time) -> Result<DirectoryUser> {
    let subject = ID_ATTRIBUTES.iter().find_map(|attribute| {
        entry.bytes(attribute).map(|id| format!("{attribute}={}", escape(id)))
    });
    let subject = subject.ok_or_else(|| unreadable(entry, &ID_ATTRIBUTES.join(" or ")))?;

    let text = |attribute: &str| entry.text(attribute).map(str::to_owned);
    Ok(DirectoryUser {
        subject,
        dn: entry.dn.clone(),
        login: text(name_attribute).unwrap_or_default(),
        full_name: text("displayName").or_else(|| text("cn")).unwrap_or_default(),
        email: text("mail").unwrap_or_default(),
        disabled_reason: disabled_reason(entry, now).map(str::to_owned),
        is_excluded: false,
    })
}

/// A lockout after wrong passwords does not count: anyone could cause one, and so revoke tokens.
fn disabled_reason(entry: &Entry, now: Time) -> Option<&'static str> {
    let is_disabled = entry.number("userAccountControl").unwrap_or(0) & ACCOUNT_DISABLED != 0
        || entry.text("nsAccountLock").is_some_and(|lock| lock.eq_ignore_ascii_case("true"))
        || entry.text("pwdAccountLockedTime") == Some(LOCKED_BY_ADMINISTRATOR);

    // Zero and negative values mean that the account does not expire.
    let positive = |attribute: &str| entry.number(attribute).filter(|value| *value > 0);
    let expiries = [
        positive("accountExpires")
            .map(|ticks| ticks / TICKS_PER_MILLISECOND - MILLISECONDS_FROM_1601_TO_1970),
        positive("shadowExpire").map(|days| days.saturating_mul(MILLISECONDS_PER_DAY)),
    ];
    let has_expired = expiries.into_iter().flatten().any(|expiry| expiry <= now.0);

    let expired = has_expired.then_some("the account has expired");
    is_disabled.then_some("the account is disabled").or(expired)
}
