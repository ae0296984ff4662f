//! Sites: their admission and pairing, and the hosts that may start their replicated VMs.
//!
//! Each site's leader polls the other for a [`report`], and applies it with [`mirror`]. That changes
//! the ownership of replications and the definitions of standbys. Everything else follows from the
//! local state, in the planner of each [`replication`].

pub(crate) mod alerts;
mod definition;
mod former_standbys;
pub mod mirror;
pub mod readiness;
pub mod replication;
pub mod report;
mod standby;

use novacron_model::cluster::join_string::{JoinString, TokenKind};
use novacron_model::cluster::member::check_address;
use novacron_model::request::Draft;
use novacron_model::site::report::shorten;
use novacron_model::site::{
    ADDRESSES_MAX, ADMITTED, AdmittedBoots, CREDENTIALS, GATEWAYS, SiteCredentials, SiteGateway,
    SiteLink, SitePairing, SiteSpec, SiteStatus,
};
use novacron_model::{
    Code, Error, Level, Member, Node, Object, Result, Seconds, Secret, Site, Time, key,
};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{
    Admitted, ProjectRef, Request, Resource, check_immutable, require_unchanged_record,
};
use crate::backup::dr_plan::resolve_mappings;
use crate::controller::{Controller, check_count};
use crate::plan::Plan;

const PAIRING: &str = "pairing";
const LINK: &str = "link";
const TOKEN_LIFETIME: Seconds = Seconds(24 * 3600);

/// The random parts of a new site.
#[derive(Default)]
pub struct SiteIdentity {
    /// A self-signed certificate and its key, in PEM.
    pub certificate: String,
    pub key: String,
    pub fingerprint: String,
    /// The SHA-256 of the secret for the token, which is used if the draft has no token.
    pub secret_hash: String,
}

pub fn create(
    request: &mut Request<'_>,
    draft: Draft<Site>,
    identity: &SiteIdentity,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    let meta = request.new_meta::<Site>(&mut txn, draft.meta)?;
    check_count::<Site>(request)?;
    resolve_spec(request, &mut txn, &draft.spec)?;

    let token = match &draft.spec.token {
        Some(Secret::Plain(text)) => Some(
            JoinString::decode(text, TokenKind::SITE).map_err(|error| error.at("spec.token"))?,
        ),
        _ => None,
    };
    let sealed_token = request.secret("spec.token", draft.spec.token.clone(), None)?;
    let spec = SiteSpec { token: sealed_token, ..draft.spec };
    let site = Object::<Site> { meta, spec, status: SiteStatus::default() };
    request.put_new(&mut txn, &site, Vec::new())?;

    let credentials = SiteCredentials {
        certificate: identity.certificate.clone(),
        key: (request.seal)(&Secret::Plain(identity.key.clone()))?,
        secret_hash: token.is_none().then(|| identity.secret_hash.clone()),
    };
    let pairing = SitePairing {
        fingerprint: identity.fingerprint.clone(),
        peer_fingerprint: token.as_ref().map(|token| token.fingerprint.clone()),
        peer_addresses: token.iter().map(|token| token.address.clone()).collect(),
        expires_at: token.is_none().then(|| request.now.plus(TOKEN_LIFETIME)),
    };
    let site_key = key::object::<Site>(request.scope::<Site>(), site.name());
    object::put_section(&mut txn, request.state, &site_key, CREDENTIALS, &credentials, Vec::new())?;
    object::put_section(&mut txn, request.state, &site_key, PAIRING, &pairing, Vec::new())?;

    // A new site has taken nothing over.
    let boots = current_boots(request.state);
    object::put_section(&mut txn, request.state, &site_key, ADMITTED, &boots, Vec::new())?;
    Ok(Admitted::done(txn))
}

impl Resource for Site {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::internal("a site is created with its certificate"))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        // A client cannot read the token, so it may leave it out.
        if matches!(new.spec.token, None | Some(Secret::Set { .. })) {
            new.spec.token.clone_from(&old.spec.token);
        }
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        resolve_spec(request, &mut txn, &new.spec)?;
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }
}

fn resolve_spec(request: &Request<'_>, txn: &mut Txn, spec: &SiteSpec) -> Result<()> {
    check_addresses(&spec.addresses)?;
    resolve_mappings(request, txn, spec.pool.as_ref(), &spec.networks)
}

fn check_addresses(addresses: &[String]) -> Result<()> {
    if addresses.len() > ADDRESSES_MAX {
        let message = format!("a site has at most {ADDRESSES_MAX} addresses");
        return Err(Error::invalid("spec.addresses", message));
    }
    addresses.iter().try_for_each(|address| check_address("spec.addresses", address))
}

/// Removes a site whose token has expired unused.
pub(crate) fn plan(state: &Snapshot, site_key: &str, now: Time) -> Result<Plan> {
    let Some(site) = object::by_key::<Site>(state, site_key)? else { return Ok(Plan::default()) };
    let Some(expires_at) = site.status.pairing.as_ref().and_then(|pairing| pairing.expires_at)
    else {
        return Ok(Plan::default());
    };
    if expires_at > now {
        return Ok(Plan::wake(expires_at));
    }

    let mut controller = Controller::new(state, &site, now)?;
    let scope = Some(controller.scope());
    object::remove(&mut controller.txn, state, scope, &site);
    let text = format!("site \"{}\" was deleted, because its token has expired", site.name());
    controller.record_event(Level::Info, "site.expired", text)?;
    Ok(controller.finish(&[PAIRING]).map_or_default(Plan::commit))
}

pub fn key_of(state: &Snapshot, site: &Object<Site>) -> Result<String> {
    Ok(key::object::<Site>(Some(ProjectRef::of(state, site)?.uid), site.name()))
}

pub fn find(state: &Snapshot, uid: Uuid) -> Result<Option<Object<Site>>> {
    object::by_uid(state, None, uid)
}

/// The addresses at which the other site can reach this one.
pub fn own_addresses(state: &Snapshot, site: &Object<Site>) -> Vec<String> {
    let is_member = |gateway: &&SiteGateway| {
        state.get(&key::object::<Member>(None, gateway.node.as_str())).is_some()
    };
    let gateways = site.status.gateways.iter().filter(is_member);
    gateways.filter_map(|gateway| gateway.address.clone()).take(ADDRESSES_MAX).collect()
}

/// What a connection from or to another site has presented.
pub struct PeerIdentity<'a> {
    pub fingerprint: &'a str,
    /// The SHA-256 of its token's secret.
    pub secret_hash: Option<&'a str>,
    pub addresses: &'a [String],
}

/// Fails unless the peer is the site's, or has its unused token. The transaction records a new
/// peer and changed addresses.
pub fn authenticate(
    state: &Snapshot,
    site: &Object<Site>,
    peer: &PeerIdentity<'_>,
    now: Time,
) -> Result<Option<Txn>> {
    let refusal = || Error::new(Code::Denied, "the site is paired with another cluster");
    let mut pairing = site.status.pairing.clone().ok_or_else(refusal)?;
    let mut controller = Controller::new(state, site, now)?;

    match &pairing.peer_fingerprint {
        Some(pinned) if pinned == peer.fingerprint => {}
        Some(_) => return Err(refusal()),
        None => {
            let credentials =
                object::section::<SiteCredentials>(state, &key_of(state, site)?, CREDENTIALS)?;
            let expected = credentials.and_then(|credentials| credentials.secret_hash);
            let is_expired = pairing.expires_at.is_none_or(|expires_at| expires_at <= now);
            if is_expired || expected.is_none() || expected.as_deref() != peer.secret_hash {
                return Err(Error::new(Code::Denied, "the site token is not valid"));
            }

            pairing.peer_fingerprint = Some(peer.fingerprint.to_owned());
            pairing.expires_at = None;
            let text = format!("site \"{}\" was paired", site.name());
            controller.record_event(Level::Info, "site.paired", text)?;
        }
    }

    if !peer.addresses.is_empty() {
        check_addresses(peer.addresses)?;
        pairing.peer_addresses = peer.addresses.to_vec();
    }
    controller.store(PAIRING, Some(&pairing), Vec::new())?;
    Ok(controller.finish(&[PAIRING]))
}

/// Records whether the other site answers.
pub fn record_link(
    state: &Snapshot,
    site: &Object<Site>,
    error: Option<&str>,
    now: Time,
) -> Result<Option<Txn>> {
    let mut controller = Controller::new(state, site, now)?;
    let same_state =
        site.status.link.as_ref().filter(|link| link.error.is_some() == error.is_some());
    let changed_at = same_state.map_or(now, |link| link.changed_at);
    let link = SiteLink { changed_at, error: error.map(shorten) };
    controller.store(LINK, Some(&link), Vec::new())?;

    let name = site.name();
    match &link.error {
        _ if same_state.is_some() => {}
        Some(error) => {
            let text = format!("site \"{name}\" does not answer: {error}");
            controller.record_event(Level::Warning, "site.disconnected", text)?;
        }
        None => {
            let text = format!("site \"{name}\" answers");
            controller.record_event(Level::Info, "site.connected", text)?;
        }
    }
    Ok(controller.finish(&[LINK]))
}

pub fn record_gateway(
    state: &Snapshot,
    site: &Object<Site>,
    gateway: &SiteGateway,
    now: Time,
) -> Result<Option<Txn>> {
    let mut controller = Controller::new(state, site, now)?;
    controller.store(&format!("{GATEWAYS}/{}", gateway.node), Some(gateway), Vec::new())?;
    Ok(controller.finish(&[]))
}

pub fn admitted_boots(state: &Snapshot, site: &Object<Site>) -> Result<AdmittedBoots> {
    Ok(object::section(state, &key_of(state, site)?, ADMITTED)?.unwrap_or_default())
}

fn current_boots(state: &Snapshot) -> AdmittedBoots {
    object::iter::<Node>(state, None).filter_map(|node| Some(node.status.report?.boot_id)).collect()
}

/// Lets every host start the site's replicated VMs until it reboots. See [`AdmittedBoots`].
pub fn admit_boots(state: &Snapshot, site: &Object<Site>) -> Result<Txn> {
    let boots = current_boots(state);
    let mut txn = Txn::new();
    if boots != admitted_boots(state, site)? {
        let site_key = key_of(state, site)?;
        require_unchanged_record(&mut txn, state, &site_key);
        require_unchanged_record(&mut txn, state, &key::section(&site_key, ADMITTED));
        object::put_section(&mut txn, state, &site_key, ADMITTED, &boots, Vec::new())?;
    }
    Ok(txn)
}

/// The operator's override of the wait for the other site.
pub fn allow_starts(request: &mut Request<'_>, site: &Object<Site>) -> Result<Admitted> {
    let mut txn = admit_boots(request.state, site)?;
    let text = format!("VMs may start without an answer from site \"{}\"", site.name());
    request.record_event(&mut txn, "site.starts-allowed", &site.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// Makes the VMs of a restored state wait for the other sites, which may have taken them over since.
pub(crate) fn forget_admitted_boots(txn: &mut Txn, state: &Snapshot) {
    for site_key in object::keys::<Site>(state, None) {
        txn.deletes.push(Key::from(key::section(site_key.as_str(), ADMITTED)));
    }
}
