//! What goes over the API to sign in, and to look after one's own account.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::name::Name;
use crate::provider::ProviderAnswer;
use crate::units::Time;
use crate::user::UserKind;

/// Body of `POST /v1/session`: a name and a password, the code of a link, or a provider's answer.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignIn {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// With the code of an invitation: the one that is chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// What the second factor shows now, or one of the recovery codes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<String>,
    /// The one-time code of a sign-in link or of an invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderAnswer>,
    /// Answer with tokens, in place of cookies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tokens: bool,
}

/// A link for a browser; the code stands in its fragment, which browsers do not send.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLink {
    pub url: String,
    pub expires: Time,
}

/// Who is asking.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// `root`, `uid 1000`, `ana`, `token ci`, `browser`.
    pub user: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Time>,
    /// Has a role on the whole system, and so sees more than projects.
    #[serde(default)]
    pub system: bool,
    /// Absent for those whom the machine itself has let in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// Only in the answer to a sign-in that asks for them, or that is renewed with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<SessionTokens>,
}

/// The user whose rights count.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Account {
    pub name: Name,
    pub full_name: String,
    pub kind: UserKind,
    /// The identity provider that the user comes in by, in place of a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<Name>,
    /// Since when signing in takes a second factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<Time>,
    /// How many recovery codes are left.
    pub recovery_codes: u32,
}

/// What a session is shown by where there are no cookies.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionTokens {
    /// For `Authorization: Bearer`.
    pub access: String,
    /// When `access` is of no use any more.
    pub expires: Time,
    /// Gives the next two, once. Shown again later, it ends the session.
    pub refresh: String,
}

/// Body of `POST /v1/session/refresh`; browsers send none, but their cookie.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefreshSession {
    pub refresh: String,
}

/// Body of `POST /v1/session/password`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangePassword {
    /// The present one.
    pub password: String,
    pub new_password: String,
}

/// A secret for a program that shows codes. It counts once it is sent back with such a code.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorOffer {
    /// Base32, to be typed.
    pub secret: String,
    /// `otpauth://…`
    pub uri: String,
    /// The same as a QR code: rows of `#` and spaces, without the light border.
    pub qr: Vec<String>,
}

/// Body of `PUT /v1/session/second-factor`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorChoice {
    pub password: String,
    /// A code of the present one, where there is one, or a recovery code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<String>,
    /// The one that was offered; absent: sign in without a second factor from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// What the program shows for the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Each is good for one sign-in without the second factor; shown this once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryCodes {
    pub codes: Vec<String>,
}

/// Body of `reset-password`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResetPassword {
    /// Forget the second factor, too.
    #[serde(default)]
    pub second_factor: bool,
}
