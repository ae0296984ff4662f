//! A VM's Secure Boot certificates.

use clap::Args;
use novacron_model::compute::vm::{Firmware, VmSpec};
use novacron_model::{Object, Vm};

use super::NOUN;
use crate::args::LabelArgs;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::table::lines;
use crate::verbs::set;
use crate::{output, prompt};

#[derive(Debug, Clone, Args)]
pub struct EnrollArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub async fn enroll(session: &Session, args: &EnrollArgs) -> Result<()> {
    let name = NOUN.display_name(&args.name);
    let current = session.read(&NOUN, &args.name).await?;
    if !field!(Object<Vm>, spec.firmware).equals(&current, Firmware::UefiSecure) {
        return Err(Failure::usage(format!("{name} does not use Secure Boot")));
    }

    output::note(
        "warning: BitLocker will ask for its recovery key, unless you first run \
         `manage-bde -protectors -disable C: -RebootCount 0` in the guest; enable it again afterwards",
    );
    prompt::confirm(&format!("Change the Secure Boot certificates of {name}?"), args.yes)?;

    let spec = Partial::<VmSpec>::new().with(field!(enroll_certificates), true);
    let vm = set::patch(session, &NOUN, &args.name, &LabelArgs::default(), spec).await?;
    session.report(&format!("{name} gets the certificates at its next start"), &vm)
}

/// One per line; empty without Secure Boot.
pub fn certificates(vm: &Object<Vm>) -> String {
    if vm.spec.firmware != Firmware::UefiSecure {
        return String::new();
    }
    let certificates = vm.status.secure_boot_certificates.iter().flatten();
    lines(certificates.map(|entry| format!("{}: {}", entry.variable, entry.common_name)))
}
