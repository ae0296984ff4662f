//! The options of `node set` that configure the node's BMC and power fencing.

use std::path::PathBuf;

use clap::Args;
use novacron_model::cluster::bmc::BmcSpec;
use novacron_model::{Bmc, Object, Seconds};

use super::power::{self, NOUN};
use crate::args::{LabelArgs, draft, typed};
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::verbs::set;
use crate::{certificate_file, output, prompt};

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "BMC and power fencing")]
pub struct BmcArgs {
    /// The node's BMC: `redfish://HOST[:PORT][/PATH]` or `ipmi://HOST[:PORT]`; "" removes it
    #[arg(long, value_name = "URL")]
    bmc: Option<String>,
    /// User name on the BMC
    #[arg(long, value_name = "USER")]
    bmc_user: Option<String>,
    /// Read the BMC user's password from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Redfish: accept only the certificate with this SHA-256 fingerprint
    #[arg(long, value_name = "HEX", conflicts_with = "bmc_ca")]
    bmc_fingerprint: Option<String>,
    /// Redfish: trust the CA certificates in this PEM or DER file [default: the voters' CAs]
    #[arg(long, value_name = "FILE")]
    bmc_ca: Option<PathBuf>,
    /// IPMI: the cipher suite, 3 or 17 [default: the better one that the BMC offers]
    #[arg(long, value_name = "NUMBER")]
    bmc_cipher_suite: Option<u8>,
    /// Power the node off and fence it once it has been lost for the delay [default: false]
    #[arg(long, value_name = "true|false")]
    power_fencing: Option<bool>,
    /// How long the node must be lost before it is powered off [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    fencing_delay: Option<Seconds>,
}

impl BmcArgs {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn changes_connection(&self) -> bool {
        self.bmc.is_some()
            || self.bmc_fingerprint.is_some()
            || self.bmc_ca.is_some()
            || self.bmc_cipher_suite.is_some()
    }

    /// The given fields, as a merge patch. A new URL drops the settings of the old one.
    fn spec(&self, old_url: Option<&str>) -> Result<Partial<BmcSpec>> {
        let mut spec = Partial::<BmcSpec>::new();
        if self.bmc.as_deref().is_some_and(|url| Some(url) != old_url) {
            spec.set_some(field!(url), self.bmc.as_ref());
            spec.clear(field!(fingerprint));
            spec.clear(field!(ca));
            spec.clear(field!(cipher_suite));
        }

        if let Some(path) = &self.bmc_ca {
            spec.set(field!(ca), certificate_file::read_ca(path)?);
            spec.clear(field!(fingerprint));
        }
        if let Some(fingerprint) = &self.bmc_fingerprint {
            spec.clear(field!(ca));
            spec.set(field!(fingerprint), fingerprint);
        }

        spec.set_some(field!(user), self.bmc_user.as_ref());
        spec.set_some(field!(cipher_suite), self.bmc_cipher_suite);
        spec.set_some(field!(fencing), self.power_fencing);
        spec.set_some(field!(fencing_delay), self.fencing_delay);

        if self.password_stdin || self.changes_connection() {
            spec.set(field!(password), prompt::hidden("Password of the BMC's user: ", "password")?);
        }
        Ok(spec)
    }
}

/// Creates, changes or removes the node's BMC.
pub async fn set(session: &Session, node: &str, args: &BmcArgs) -> Result<()> {
    session.read(&super::NOUN, node).await?;
    if args.bmc.as_deref() == Some("") {
        return remove(session, node, args).await;
    }

    match session.get(&NOUN, node).await {
        Ok(old) => {
            let spec = args.spec(Some(&old.spec.url))?;
            set::patch(session, &NOUN, node, &LabelArgs::default(), spec).await?;
        }
        Err(failure) if failure.exit == NOT_FOUND => create(session, node, args).await?,
        Err(failure) => return Err(failure),
    }

    // Fencing must be quick to turn off, also while the BMC is unreachable.
    if args.power_fencing != Some(false) || args.changes_connection() {
        power::check(session, node).await.inspect_err(|_| {
            output::note(format!("the BMC of node \"{node}\" was stored, but its check failed"));
        })?;
    }

    let value = session.read(&NOUN, node).await?;
    let bmc: Object<Bmc> = decode(&value)?;
    let fencing = power::format_fencing(&bmc);
    session.report(&format!("the BMC of node \"{node}\" is set; power fencing: {fencing}"), &value)
}

async fn create(session: &Session, node: &str, args: &BmcArgs) -> Result<()> {
    if args.bmc.is_none() || args.bmc_user.is_none() {
        return Err(Failure::usage(format!("node \"{node}\" has no BMC yet"))
            .hint("give both --bmc and --bmc-user"));
    }
    session.create(&NOUN, &draft(node, &LabelArgs::default(), &args.spec(None)?)).await.map(drop)
}

async fn remove(session: &Session, node: &str, args: &BmcArgs) -> Result<()> {
    let others = BmcArgs { bmc: None, ..args.clone() };
    if !others.is_empty() {
        return Err(Failure::usage("--bmc \"\" removes the BMC, and takes no other BMC option"));
    }
    let response =
        session.client.call(ApiRequest::delete(NOUN.path(&session.project, node))).await?;
    session.report(&format!("the BMC of node \"{node}\" was removed"), &response.value)
}
