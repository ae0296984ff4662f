//! Admission of BMCs. The submodules decide their checks, power operations and power fencing.

pub mod checks;
pub mod fencing;
pub mod power;

use novacron_model::cluster::bmc::address::{BmcAddress, BmcProtocol};
use novacron_model::cluster::bmc::{BmcSpec, BmcStatus};
use novacron_model::request::Draft;
use novacron_model::task::Action;
use novacron_model::{Bmc, Error, Member, Node, Object, Result, Seconds, Secret, Task, key};
use novacron_store::version::POWER_FENCING;
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};

use super::member::member_number;
use crate::admission::{Admitted, Request, Resource, require_unchanged_record};
use crate::compute::hypervisor;
use crate::index::{Row, row};
use crate::kind::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::task::Verdict;
use crate::tls_trust;

/// Index of the BMCs by their normalized URL.
const ADDRESS_INDEX: &str = "bmc-address";
const MEMBER_NUMBER: &str = "member_number";
const VERIFIED_AT: &str = "verified_at";

const FENCING_DELAY: std::ops::RangeInclusive<Seconds> = Seconds(10)..=Seconds(86_400);
const REDFISH_USER_BYTES_MAX: usize = 256;
/// The limits of IPMI 2.0.
const IPMI_USER_BYTES_MAX: usize = 16;
const IPMI_PASSWORD_BYTES_MAX: usize = 20;

impl Controlled for Bmc {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(POWER_FENCING, "a BMC"),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, _, task, _| evaluate(state, task),
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}

impl Resource for Bmc {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;

        let node = object::expect::<Node>(request.state, None, &meta.name);
        let node = node.map_err(|error| error.hint("a BMC has the name of its node"))?;
        hypervisor::check_local(&node)?;
        let node_key = key::object::<Node>(None, node.name());
        txn.preconditions.push(Precondition::Present(Key::from(node_key)));

        let mut bmc = Object::<Self> { meta, spec: draft.spec, status: BmcStatus::default() };
        let address = check_spec(request, &mut bmc.spec, None)?;
        claim_address(&mut txn, request.state, bmc.name(), &address)?;

        request.put_new(&mut txn, &bmc, rows(&address))?;
        bind_to_member(&mut txn, request.state, bmc.name())?;
        Ok(Admitted::done(txn))
    }

    /// Updates a BMC's settings. If they may now refer to another machine, the BMC cannot fence its
    /// node until it is verified again, by reporting `on` while the node responds.
    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        let state = request.state;

        // `check_spec` encrypts the password in place, so a new one must be detected first.
        let has_new_password = matches!(new.spec.password, Some(Secret::Plain(_)));
        let address = check_spec(request, &mut new.spec, Some(&old.spec))?;

        let mut txn = Txn::new();
        let has_new_address = address != BmcAddress::parse(&old.spec.url)?;
        if has_new_address {
            // No other node may have this BMC, or fencing one would power off the other.
            claim_address(&mut txn, state, old.name(), &address)?;
        }

        // A BMC is bound to the cluster member that had its node's name when it was set up. If that
        // binding no longer holds, giving the password again confirms that the current member is
        // the same machine.
        let confirms_member = has_new_password && check_member(state, old).is_err();
        if has_new_address || confirms_member {
            bind_to_member(&mut txn, state, old.name())?;

            // What was observed under the previous binding may be about another machine.
            let outdated = [VERIFIED_AT, power::POWER_ON];
            txn.deletes.extend(outdated.map(|section| Key::from(section_key(old.name(), section))));
        }

        request.put_changed(&mut txn, old, &new, Some(rows(&address)))?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, bmc: &mut Object<Self>) {
        checks::summarize(state, bmc);

        bmc.status.fencing_suspended = match object::get::<Node>(state, None, bmc.name()) {
            Ok(Some(node)) if bmc.spec.fencing => fencing::suspension(state, bmc, &node),
            _ => None,
        };
    }
}

fn section_key(node: &str, section: &str) -> String {
    key::section(&key::object::<Bmc>(None, node), section)
}

fn rows(address: &BmcAddress) -> Vec<Row> {
    vec![row(ADDRESS_INDEX, address)]
}

/// Requires that no other node has this BMC. Otherwise fencing one would power off the other.
fn claim_address(txn: &mut Txn, state: &Snapshot, node: &str, address: &BmcAddress) -> Result<()> {
    let overlaps = |other: &&Object<Bmc>| {
        other.name() != node
            && BmcAddress::parse(&other.spec.url).is_ok_and(|other| may_be_same(address, &other))
    };
    if let Some(other) = object::try_list::<Bmc>(state, None)?.iter().find(overlaps) {
        let message = format!("{} is the BMC of node \"{}\"", other.spec.url, other.name());
        return Err(Error::conflict(message).at("spec.url"));
    }

    txn.preconditions.push(Precondition::NoIndex(ADDRESS_INDEX.to_owned(), address.to_string()));
    Ok(())
}

/// Whether two addresses may control the same machine. One host can serve several machines, on
/// different ports or as different Redfish systems.
fn may_be_same(first: &BmcAddress, second: &BmcAddress) -> bool {
    let systems_differ = match (&first.system, &second.system) {
        (Some(first), Some(second)) => first != second,
        _ => false,
    };
    let is_distinct =
        first.protocol == second.protocol && (first.port != second.port || systems_differ);
    first.host == second.host && !is_distinct
}

fn bind_to_member(txn: &mut Txn, state: &Snapshot, node: &str) -> Result<()> {
    require_unchanged_record(txn, state, &key::object::<Member>(None, node));
    let bmc_key = key::object::<Bmc>(None, node);
    object::put_section(txn, state, &bmc_key, MEMBER_NUMBER, &member_number(state, node)?, vec![])
}

/// Fails if the node's name may stand for another machine now, as after a restore of the state.
fn check_member(state: &Snapshot, bmc: &Object<Bmc>) -> Result<()> {
    let name = bmc.name();
    let is_simulated = || {
        let node = object::get::<Node>(state, None, name).skip_undecodable();
        node.and_then(|node| node.status.report).is_some_and(|report| report.simulated)
    };
    let current = member_number(state, name)?;
    if bmc.status.member_number == current && (current.is_some() || is_simulated()) {
        return Ok(());
    }

    let message = format!("node \"{name}\" may be another machine than when its BMC was set");
    Err(Error::conflict(message).hint(format!(
        "if it is the same machine, confirm that by entering the BMC's password again \
         (CLI: `novacron node set {name} --password-stdin`)"
    )))
}

/// A restored state may run on other machines, so no BMC is used until its password is given again.
pub(crate) fn unbind_all(txn: &mut Txn, state: &Snapshot) {
    for bmc_key in object::keys::<Bmc>(state, None) {
        let bindings = [MEMBER_NUMBER, VERIFIED_AT];
        txn.deletes
            .extend(bindings.map(|section| Key::from(key::section(bmc_key.as_str(), section))));
    }
}

/// Removes the BMC of a node that is being removed.
pub(crate) fn remove_with_node(txn: &mut Txn, state: &Snapshot, node: &str) -> Result<()> {
    match object::get::<Bmc>(state, None, node)? {
        Some(bmc) => object::remove(txn, state, None, &bmc),
        None => require_unchanged_record(txn, state, &key::object::<Bmc>(None, node)),
    }
    Ok(())
}

/// Validates the spec, and returns the BMC's parsed address. Also normalizes the certificate
/// fingerprint and encrypts the password in place. `old` is the stored spec, if this is an update.
fn check_spec(
    request: &Request<'_>,
    spec: &mut BmcSpec,
    old: Option<&BmcSpec>,
) -> Result<BmcAddress> {
    let address = BmcAddress::parse(&spec.url)?;
    tls_trust::check(spec.fingerprint.as_mut(), spec.ca.as_deref())?;
    match address.protocol {
        BmcProtocol::Redfish => check_redfish(spec)?,
        BmcProtocol::Ipmi => check_ipmi(spec)?,
    }
    if !FENCING_DELAY.contains(&spec.fencing_delay) {
        let message = "the fencing delay must be between 10 seconds and one day";
        return Err(Error::invalid("spec.fencing_delay", message));
    }

    // The stored password is kept only for the same server, so that it cannot be sent to another.
    let is_same_server = |old: &&BmcSpec| {
        old.url == spec.url
            && old.fingerprint == spec.fingerprint
            && old.ca == spec.ca
            && old.cipher_suite == spec.cipher_suite
    };
    let existing = old.filter(is_same_server).and_then(|old| old.password.clone());

    let field = "spec.password";
    let hint =
        "enter the password (CLI: --password-stdin), also when the URL or the certificate changes";
    let password = request.secret(field, spec.password.take(), existing);
    let Some(password) = password.map_err(|error| error.hint(hint))? else {
        return Err(Error::invalid(field, "the password is required").hint(hint));
    };
    spec.password = Some(password);
    Ok(address)
}

fn check_redfish(spec: &BmcSpec) -> Result<()> {
    if spec.cipher_suite.is_some() {
        return Err(Error::invalid("spec.cipher_suite", "only IPMI has a cipher suite"));
    }
    if spec.user.contains(':') {
        return Err(Error::invalid("spec.user", "a Redfish user name cannot contain a colon"));
    }
    check_user(&spec.user, REDFISH_USER_BYTES_MAX)
}

fn check_ipmi(spec: &BmcSpec) -> Result<()> {
    if spec.fingerprint.is_some() || spec.ca.is_some() {
        return Err(Error::invalid("spec.url", "IPMI has no certificate to verify")
            .hint("omit the fingerprint and the CA, or use Redfish"));
    }

    // The other suites lack authentication or encryption, or use RC4 or MD5.
    if !matches!(spec.cipher_suite, None | Some(3 | 17)) {
        return Err(Error::invalid("spec.cipher_suite", "the cipher suite must be 3 or 17"));
    }

    let is_unusable = |text: &str| text.len() > IPMI_PASSWORD_BYTES_MAX || text.contains('\0');
    if matches!(&spec.password, Some(Secret::Plain(text)) if is_unusable(text)) {
        let message = format!("an IPMI password has at most {IPMI_PASSWORD_BYTES_MAX} bytes");
        return Err(Error::invalid("spec.password", message));
    }
    check_user(&spec.user, IPMI_USER_BYTES_MAX)
}

fn check_user(user: &str, bytes_max: usize) -> Result<()> {
    if (1..=bytes_max).contains(&user.len()) && !user.chars().any(char::is_control) {
        return Ok(());
    }
    let message =
        format!("the user name must be 1 to {bytes_max} bytes without control characters");
    Err(Error::invalid("spec.user", message))
}

fn evaluate(state: &Snapshot, task: &Object<Task>) -> Result<Verdict> {
    let target = &task.spec.target;
    let bmc = object::get::<Bmc>(state, None, &target.name)?;
    let Some(bmc) = bmc.filter(|bmc| bmc.meta.uid == target.uid) else {
        let message = format!("the BMC of node \"{}\" was removed", target.name);
        return Ok(Verdict::Cancelled(Some(Error::conflict(message))));
    };

    Ok(match task.spec.action {
        Action::Check => checks::evaluate(state, &bmc, task),
        _ => power::evaluate(&bmc, task),
    })
}
