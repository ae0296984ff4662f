//! Detects the kind of directory, which decides the attributes, the domain's names and the default
//! search bases.

use ldap3::Scope;
use novacron_model::identity::ldap::{LdapSpec, canonical_group};
use novacron_model::{Error, Result};

use crate::connection::{Connection, Search};
use crate::entry::{Entry, equals};

/// `LDAP_CAP_ACTIVE_DIRECTORY_OID` (MS-ADTS, section 3.1.1.3.4.3).
const ACTIVE_DIRECTORY: &str = "1.2.840.113556.1.4.800";
const ANY_ENTRY: &str = "(objectClass=*)";

pub(crate) struct Schema {
    pub is_active_directory: bool,
    pub user_attribute: String,
    pub group_base: String,
    /// What may stand for `DOMAIN` and `realm` in a login, in lower case.
    pub domain_names: Vec<String>,
}

impl Schema {
    /// Also checks that the search bases can be read.
    pub async fn detect(connection: &mut Connection, spec: &LdapSpec) -> Result<Self> {
        let attributes =
            ["supportedCapabilities", "defaultNamingContext", "configurationNamingContext"];
        let root = connection.read("", ANY_ENTRY, &attributes).await?.unwrap_or_default();
        let is_active_directory = root.texts("supportedCapabilities").contains(&ACTIVE_DIRECTORY);
        let domain = root.text("defaultNamingContext").filter(|_| is_active_directory);

        let group_base = spec.group_base.as_deref().or(domain).unwrap_or(&spec.base).to_owned();
        // The attribute `1.1` asks for no attributes (RFC 4511, section 4.5.1.8).
        let other_base = Some(&group_base).filter(|base| **base != spec.base);
        for base in [Some(&spec.base), other_base].into_iter().flatten() {
            if connection.read(base, ANY_ENTRY, &["1.1"]).await?.is_none() {
                return Err(Error::unavailable(format!("{base:?} may not be read")));
            }
        }

        if let Some(filter) = &spec.user_filter
            && ldap3::parse_filter(filter).is_err()
        {
            return Err(Error::unavailable(format!("the user filter {filter:?} is not valid")));
        }

        let domain_names = match domain {
            Some(domain) => registered_names(connection, &root, domain).await?,
            None => names_of_base(&spec.base),
        };
        let default = if is_active_directory { "sAMAccountName" } else { "uid" };
        let user_attribute = spec.user_attribute.as_deref().unwrap_or(default).to_owned();
        Ok(Self { is_active_directory, user_attribute, group_base, domain_names })
    }

    pub fn describe(&self, spec: &LdapSpec) -> String {
        let kind = if self.is_active_directory { "Active Directory" } else { "LDAP" };
        format!(
            "{kind}; users by {} in {}; groups in {}; domain names: {}",
            self.user_attribute,
            spec.base,
            self.group_base,
            if self.domain_names.is_empty() { "none".into() } else { self.domain_names.join(", ") }
        )
    }
}

/// The DNS name of an Active Directory domain, and its NetBIOS name, which can be anything.
async fn registered_names(
    connection: &mut Connection,
    root: &Entry,
    domain: &str,
) -> Result<Vec<String>> {
    let attributes = ["dnsRoot", "nETBIOSName"];
    let Some(configuration) = root.text("configurationNamingContext") else {
        return Ok(names_of_base(domain));
    };

    let search = Search {
        base: &format!("CN=Partitions,{configuration}"),
        scope: Scope::OneLevel,
        filter: &equals("nCName", domain),
        attributes: &attributes,
        limit: 2,
    };
    let Some(partition) = connection.search(search).await?.pop() else {
        return Ok(names_of_base(domain));
    };
    Ok(attributes.iter().filter_map(|name| partition.text(name)).map(str::to_lowercase).collect())
}

/// `ou=people,dc=corp,dc=example` has the names `corp.example` and `corp`.
fn names_of_base(base: &str) -> Vec<String> {
    let base = canonical_group(base);
    let labels: Vec<_> = base.split(',').filter_map(|part| part.strip_prefix("dc=")).collect();
    let mut names: Vec<_> = labels.first().map(|&first| first.to_owned()).into_iter().collect();
    if labels.len() > 1 {
        names.insert(0, labels.join("."));
    }
    names
}
