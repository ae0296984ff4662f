//! Says how to get into a new VM, or that nothing lets anyone in.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{CloudInit, Run};
use novacron_model::storage::image::{ImageKind, ImageSource};
use novacron_model::{Image, Object, Vm};

use super::NOUN;
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;

/// Whether the VM's image locks its passwords and takes its logins from cloud-init.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloudImage {
    Yes,
    /// Any other disk image.
    Perhaps,
    No,
}

/// The VM has been created, so a failure to read it is no failure of the command.
pub async fn print(session: &Session, name: &str, is_running: bool) {
    let Ok(vm) = session.get(&NOUN, name).await else { return };
    let cloud_image = cloud_image(session, &vm).await;
    if let Some(warning) = warning(&vm, cloud_image) {
        output::note(warning);
    }
    if is_running && session.is_table() {
        ways_in(&vm, cloud_image).iter().for_each(output::note);
    }
}

async fn cloud_image(session: &Session, vm: &Object<Vm>) -> CloudImage {
    let name = vm.spec.image.as_ref().filter(|_| vm.spec.driver.supports(Capability::CloudInit));
    let Some(name) = name else { return CloudImage::No };
    let images = ResourceKind::<Image>::new(&[]);
    let Ok(image) = session.get(&images, name.as_str()).await else { return CloudImage::No };
    match (&image.spec.source, image.status.content.map(|content| content.kind)) {
        (ImageSource::Catalogue(_), None | Some(ImageKind::Disk)) => CloudImage::Yes,
        (_, Some(ImageKind::Disk)) => CloudImage::Perhaps,
        _ => CloudImage::No,
    }
}

fn warning(vm: &Object<Vm>, cloud_image: CloudImage) -> Option<String> {
    let consequence = match cloud_image {
        _ if vm.spec.cloud_init.as_ref().is_some_and(CloudInit::may_allow_login) => return None,
        CloudImage::Yes => "so neither ssh nor its console accepts a login",
        CloudImage::Perhaps => "without which a cloud image accepts no login",
        CloudImage::No => return None,
    };

    let name = vm.name();
    let remedy = if vm.spec.run == Run::Stopped {
        format!(
            "before its first start, run `novacron set {name} --password-stdin`, or give --ssh-key"
        )
    } else {
        "a new VM gets the keys in ~/.ssh/*.pub, which `ssh-keygen` creates, or takes --ssh-key \
         ~/.ssh/authorized_keys or --password-stdin"
            .to_owned()
    };

    Some(format!(
        "warning: VM \"{name}\" has no SSH key, password or user data, {consequence}\n  hint: {remedy}"
    ))
}

fn ways_in(vm: &Object<Vm>, cloud_image: CloudImage) -> Vec<String> {
    let name = vm.name();
    let settings = vm.spec.cloud_init.clone().unwrap_or_default();
    let has_password = settings.password.is_some() || settings.user_data.is_some();

    let mut ways = Vec::new();
    if !settings.ssh_keys.is_empty() {
        ways.push(format!("`novacron ssh {name}` logs in"));
    } else if settings.installs_guest_agent() && vm.spec.driver.supports(Capability::Exec) {
        ways.push(format!("`novacron exec {name} -- sh` opens a root shell"));
    }

    if vm.spec.driver.supports(Capability::Console)
        && (has_password || cloud_image != CloudImage::Yes)
    {
        ways.push(format!("`novacron console {name}` opens its serial console"));
    } else if ways.is_empty() && vm.spec.driver.supports(Capability::Logs) {
        ways.push(format!("`novacron logs {name}` shows its output"));
    }
    ways
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::fixture;

    fn vm(cloud_init: &Value) -> Object<Vm> {
        fixture(
            json!({"meta": {"name": "web"}, "spec": {"run": "running", "cloud_init": cloud_init}}),
        )
    }

    #[test]
    fn a_locked_console_is_not_offered() {
        let with_key = vm(&json!({"ssh_keys": ["ssh-ed25519 AAAA"], "guest_agent": "install"}));
        assert_eq!(warning(&with_key, CloudImage::Yes), None);
        assert_eq!(ways_in(&with_key, CloudImage::Yes), ["`novacron ssh web` logs in"]);

        let bare = vm(&json!({"guest_agent": "install"}));
        assert!(warning(&bare, CloudImage::Yes).unwrap().contains("neither ssh nor its console"));
        assert_eq!(
            ways_in(&bare, CloudImage::Yes),
            ["`novacron exec web -- sh` opens a root shell"]
        );

        let plain = vm(&Value::Null);
        assert_eq!(warning(&plain, CloudImage::No), None);
        assert_eq!(
            ways_in(&plain, CloudImage::No),
            ["`novacron console web` opens its serial console"]
        );
    }
}
