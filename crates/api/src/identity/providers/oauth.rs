//! An OAuth 2 client that exchanges a user's consent for tokens. Other modules identify the user.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use novacron_model::identity::provider::{PENDING, ProviderResponse, SLOW_DOWN};
use novacron_model::{Error, Result, Seconds};
use reqwest::{Method, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::attempt::Browser;
use super::{http, refused};

/// The secret goes in the form, not in a header.
pub const SECRET_IN_FORM: &str = "client_secret_post";
const SECRET_IN_HEADER: &str = "client_secret_basic";
/// Google advertises both methods but documents only the form.
const GOOGLE: &str = "https://accounts.google.com";

/// Authorization server metadata (RFC 8414).
#[derive(Default, Deserialize)]
pub struct Server {
    pub issuer: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub device_authorization_endpoint: Option<String>,
    pub userinfo_endpoint: Option<String>,
    pub jwks_uri: String,
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

pub struct Client {
    pub server: Server,
    pub id: String,
    pub secret: Option<String>,
    pub scope: String,
}

#[derive(Deserialize)]
pub struct Tokens {
    pub access_token: String,
    pub id_token: Option<String>,
}

/// RFC 8628, section 3.2.
#[derive(Deserialize)]
pub struct DeviceAuthorization {
    pub device_code: String,
    pub user_code: String,
    /// Google has kept the name from a draft.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    pub verification_uri_complete: Option<String>,
    #[serde(default = "default_interval")]
    pub interval: Seconds,
}

fn default_interval() -> Seconds {
    Seconds(5)
}

impl Client {
    /// Where a browser is sent.
    pub fn authorization_url(&self, browser: &Browser) -> Result<String> {
        let mut url = http::url(&self.server.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.id),
            ("scope", &self.scope),
            ("redirect_uri", &browser.redirect_uri),
            ("state", &browser.state),
            ("nonce", &browser.nonce),
            ("code_challenge", &challenge(&browser.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Exchanges the authorization code for tokens, after checking that the response matches this
    /// sign-in.
    pub async fn redeem(&self, browser: &Browser, response: &ProviderResponse) -> Result<Tokens> {
        if response.state.as_ref() != Some(&browser.state) {
            return Err(refused("the provider's response belongs to another sign-in"));
        }

        // RFC 9207, section 2.4.
        let is_wrong_issuer = match &response.iss {
            Some(issuer) => *issuer != self.server.issuer,
            None => self.server.authorization_response_iss_parameter_supported,
        };
        if is_wrong_issuer {
            return Err(refused("the response is not from the expected provider"));
        }

        let code = response
            .code
            .as_deref()
            .ok_or_else(|| refused("the provider returned no authorization code"))?;
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &browser.redirect_uri),
            ("code_verifier", &browser.verifier),
        ];
        self.post(&self.server.token_endpoint, &form).await
    }

    /// Whether to use PKCE in the device flow. Keycloak can require it, and other servers ignore
    /// unknown parameters. Google does not document it for devices and is strict about verifiers.
    pub fn uses_device_pkce(&self) -> bool {
        self.server.issuer != GOOGLE
    }

    pub async fn authorize_device(&self, verifier: Option<&str>) -> Result<DeviceAuthorization> {
        let endpoint = self.server.device_authorization_endpoint.as_ref().ok_or_else(|| {
            Error::conflict("this provider supports only browser sign-in")
                .hint("sign in to the console and create a token there")
        })?;

        let challenge = verifier.map(challenge);
        let mut form = vec![("scope", self.scope.as_str())];
        if let Some(challenge) = challenge.as_deref() {
            form.extend([("code_challenge", challenge), ("code_challenge_method", "S256")]);
        }
        self.post(endpoint, &form).await
    }

    /// Polls once for the user's approval; a conflict error means that it is still pending.
    pub async fn poll(&self, device_code: &str, verifier: Option<&str>) -> Result<Tokens> {
        let grant = ("grant_type", "urn:ietf:params:oauth:grant-type:device_code");
        let mut form = vec![grant, ("device_code", device_code)];
        form.extend(verifier.map(|verifier| ("code_verifier", verifier)));
        self.post(&self.server.token_endpoint, &form).await
    }

    /// Posts a form with the client's credentials, and decodes the response.
    async fn post<T: DeserializeOwned>(&self, url: &str, fields: &[(&str, &str)]) -> Result<T> {
        let mut request = http::request(Method::POST, url)?;
        let mut fields = fields.to_vec();

        let header_secret = if self.sends_secret_in_form() { None } else { self.secret.as_ref() };
        match header_secret {
            Some(secret) => request = request.basic_auth(encoded(&self.id), Some(encoded(secret))),
            None => fields.extend(self.secret.as_deref().map(|secret| ("client_secret", secret))),
        }
        // Some token endpoints treat `client_id` next to the header as a second credential.
        if header_secret.is_none() || url != self.server.token_endpoint {
            fields.push(("client_id", &self.id));
        }

        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let (status, body) = http::send(request.body(form)).await?;

        // Ignore the status: GitHub reports errors with 200.
        match body["error"].as_str() {
            None => http::read(url, (status, body)),
            Some(error) => Err(failure(error, body["error_description"].as_str())),
        }
    }

    fn sends_secret_in_form(&self) -> bool {
        let methods = &self.server.token_endpoint_auth_methods_supported;
        let supports = |method| methods.iter().any(|supported| supported == method);
        self.server.issuer == GOOGLE || (supports(SECRET_IN_FORM) && !supports(SECRET_IN_HEADER))
    }
}

/// The `S256` challenge of a PKCE verifier (RFC 7636, section 4.2).
fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

/// RFC 6749, section 2.3.1.
fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn failure(error: &str, description: Option<&str>) -> Error {
    let detail = description.map_or_else(|| error.to_owned(), |more| format!("{error} ({more})"));
    let detail: String = detail.chars().filter(|letter| !letter.is_control()).take(300).collect();

    let pending = Error::conflict("this sign-in has not been approved yet");
    match error {
        "authorization_pending" => pending.at(PENDING).hint("poll again after the interval"),
        "slow_down" => pending.at(SLOW_DOWN).hint("add five seconds to the interval"),
        "invalid_client" | "unauthorized_client" | "invalid_scope" => http::unusable(detail),
        _ => refused(format!("the provider reported {detail}")),
    }
}
