//! API payloads for signing in and for managing one's own account.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::identity::provider::{ProviderKind, ProviderResponse};
use crate::identity::user::UserKind;
use crate::name::Name;
use crate::units::Time;

/// Body of `POST /v1/session`: a user name and password, the code of a link, or a provider's
/// response.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignIn {
    /// The user name, for a sign-in with a password. Users of a directory may also write
    /// `user@realm` or `DOMAIN\user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password; with an invitation code, the new password to set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The current TOTP code, or a recovery code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<String>,
    /// The one-time code of a sign-in link or of an invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The identity provider's response, for single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderResponse>,
    /// Return tokens instead of setting cookies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tokens: bool,
}

/// A sign-in link. The code is in the URL fragment, which browsers do not send.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLink {
    /// The single-use URL to open in a browser.
    pub url: String,
    /// When the link expires.
    pub expires: Time,
}

/// The caller's session.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// `root`, `uid 1000`, `ana`, `token ci`, `browser`.
    pub user: String,
    /// When the caller's session or token expires; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Time>,
    /// The caller has a system-wide role and so can see more than projects.
    #[serde(default)]
    pub system: bool,
    /// The name of the cluster, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// Absent for local callers that the host's operating system authenticated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// Only in the response to a sign-in that requests tokens, or to a refresh by token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<SessionTokens>,
}

/// The user whose permissions apply.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Account {
    /// The user name.
    pub name: Name,
    /// The user's full name; may be empty.
    pub full_name: String,
    /// Whether the user is a person or a service account.
    pub kind: UserKind,
    /// The identity provider that the user signs in with instead of a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<Name>,
    /// That provider's protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_kind: Option<ProviderKind>,
    /// When two-factor authentication was enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<Time>,
    /// How many recovery codes are left.
    pub recovery_codes: u32,
}

/// Session credentials for clients without cookies.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionTokens {
    /// For `Authorization: Bearer`.
    pub access: String,
    /// When `access` expires.
    pub expires: Time,
    /// Single-use token that obtains the next token pair. Reusing it later revokes the session.
    pub refresh: String,
}

/// Body of `POST /v1/session/refresh`. Browsers send their cookie instead.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefreshSession {
    /// The refresh token from the last sign-in or refresh. It can be used once.
    pub refresh: String,
}

/// Body of `POST /v1/session/password`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangePassword {
    /// The current password.
    pub password: String,
    /// The new password, of at least 12 characters.
    pub new_password: String,
}

/// A TOTP secret for an authenticator app. It takes effect once it is sent back with a valid code.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorOffer {
    /// Base32, for manual entry.
    pub secret: String,
    /// `otpauth://…`
    pub uri: String,
    /// The URI as a QR code: rows of `#` and spaces, without the quiet zone.
    pub qr: Vec<String>,
}

/// Body of `PUT /v1/session/second-factor`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorChoice {
    /// The user's current password.
    pub password: String,
    /// A code from the current second factor, if there is one, or a recovery code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<String>,
    /// The offered TOTP secret. Omit it to disable two-factor authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The authenticator app's current code for `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Recovery codes, shown only once. Each replaces the second factor for one sign-in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryCodes {
    /// The single-use recovery codes.
    pub codes: Vec<String>,
}

/// Body of `reset-password`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResetPassword {
    /// Also remove the second factor.
    #[serde(default)]
    pub second_factor: bool,
}
