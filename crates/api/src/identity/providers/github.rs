//! GitHub sign-in. GitHub issues no ID tokens to users, so identity, organizations and teams come
//! from its REST API.

use novacron_control::identity::provider::sign_in::Profile;
use novacron_model::Result;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::http;
use super::oauth::{SECRET_IN_FORM, Server, Tokens};

pub const SCOPES: &str = "read:org";
const PAGE: usize = 100;
const PAGES_MAX: usize = 10;

/// A user or an organization.
#[derive(Deserialize)]
struct Account {
    id: u64,
    login: String,
    name: Option<String>,
    email: Option<String>,
}

#[derive(Deserialize)]
struct Team {
    slug: String,
    organization: Account,
}

pub fn server(site: &str) -> Server {
    let site = site.trim_end_matches('/');
    Server {
        issuer: format!("{site}/login/oauth"),
        authorization_endpoint: format!("{site}/login/oauth/authorize"),
        token_endpoint: format!("{site}/login/oauth/access_token"),
        device_authorization_endpoint: Some(format!("{site}/login/device/code")),
        token_endpoint_auth_methods_supported: vec![SECRET_IN_FORM.to_owned()],
        ..Server::default()
    }
}

pub async fn profile(site: &str, tokens: &Tokens) -> Result<Profile> {
    let url = match site.trim_end_matches('/') {
        "https://github.com" => "https://api.github.com/user".to_owned(),
        enterprise => format!("{enterprise}/api/v3/user"),
    };
    let user: Account = http::get(&url, Some(&tokens.access_token)).await?;

    let organizations = get_all_pages::<Account>(&format!("{url}/orgs"), tokens).await?;
    let teams = get_all_pages::<Team>(&format!("{url}/teams"), tokens).await?;
    let teams = teams.iter().map(|team| format!("{}/{}", team.organization.login, team.slug));

    Ok(Profile {
        // Use the id: anyone can claim a login name after it is released.
        subject: user.id.to_string(),
        login: user.login,
        full_name: user.name.unwrap_or_default(),
        email: user.email.unwrap_or_default(),
        groups: organizations
            .into_iter()
            .map(|organization| organization.login)
            .chain(teams)
            .collect(),
    })
}

async fn get_all_pages<T: DeserializeOwned>(url: &str, tokens: &Tokens) -> Result<Vec<T>> {
    let mut all = Vec::new();
    for page in 1..=PAGES_MAX {
        let url = format!("{url}?per_page={PAGE}&page={page}");
        all.extend(http::get::<Vec<T>>(&url, Some(&tokens.access_token)).await?);
        if all.len() < page * PAGE {
            break;
        }
    }
    Ok(all)
}
