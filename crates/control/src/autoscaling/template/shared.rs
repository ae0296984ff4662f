//! Copies the latest version of a template that another project shares: its hardware and images.

use std::collections::BTreeMap;

use novacron_model::autoscaling::template::{TemplateSpec, TemplateStatus};
use novacron_model::compute::vm::{CopyKind, Run, VmSpec};
use novacron_model::request::DraftMeta;
use novacron_model::storage::image::ImageState;
use novacron_model::tenancy::sharing::{AcceptedShare, SharedObject};
use novacron_model::{Error, Image, Name, Object, ObjectRef, Result, Template};
use novacron_store::{Txn, object};
use uuid::Uuid;

use super::source::{IMAGE_LABEL, image_stem};
use crate::admission::{ProjectRef, Request};
use crate::index::{self, row};
use crate::reference::recorded::RecordedTargets;
use crate::storage::shared_image;
use crate::tenancy::sharing::Shareable;

impl Shareable for Template {
    fn check_shareable(original: &Object<Self>) -> Result<()> {
        // A container needs its command and environment, and those may hold secrets.
        if original.spec.vm.driver.is_container() {
            let message = format!("container template \"{}\" cannot be shared", original.name());
            return Err(Error::conflict(message).hint("share its image instead"));
        }
        Ok(())
    }

    fn describe_share(original: &Object<Self>, shared: &mut SharedObject) {
        shared.cpus = Some(original.spec.vm.cpus);
        shared.memory = Some(original.spec.vm.memory);
    }

    fn copy_shared(
        request: &mut Request<'_>,
        txn: &mut Txn,
        original: &Object<Self>,
        name: &Name,
    ) -> Result<AcceptedShare> {
        let draft = DraftMeta { name: name.to_string(), ..DraftMeta::default() };
        let meta = request.new_meta::<Self>(txn, draft)?;

        // What was dropped is not shown, because that too is private to the other project.
        let copy = original.spec.vm.copy_for(CopyKind::SharedTemplate);
        let mut vm = VmSpec { run: Run::Running, ..copy.spec };
        let mut images = ImageCopier {
            owner: ProjectRef::of(request.state, original)?.uid,
            template: name.as_str(),
            copies: BTreeMap::new(),
            accepted: AcceptedShare::default(),
        };

        // A catalogue entry needs no copy, because every project can import it.
        let mut rows = Vec::new();
        if let Some(image) = vm.image.as_mut().filter(|image| image.entry().is_none()) {
            let copy = images.copy(request, txn, image.as_str(), None)?;
            rows.push(row(index::IMAGE, &copy.uid));
            *image = Name::new(copy.name)?.into();
        }
        for disk in &mut vm.disks {
            if let Some(image) = disk.image.as_mut().filter(|image| image.entry().is_none()) {
                let copy = images.copy(request, txn, image.as_str(), Some("disk"))?;
                *image = Name::new(copy.name)?.into();
            }
        }
        for image in vm.cdroms.iter_mut().filter_map(|cdrom| cdrom.image.as_mut()) {
            let copy = images.copy(request, txn, image.as_str(), Some("iso"))?;
            *image = Name::new(copy.name)?;
        }

        // The copies exist only in `txn`, so `of_spec` does not find them.
        let mut recorded =
            RecordedTargets::of_spec(request.state, request.project_ref()?.uid, &vm)?;
        recorded.targets.extend(images.copies.into_values());

        let spec = TemplateSpec { vm, ..TemplateSpec::default() };
        let template = Object::<Self> { meta, spec, status: TemplateStatus::default() };
        super::write_version(request, txn, &template, 1, &recorded)?;
        request.put_new(txn, &template, rows)?;
        Ok(images.accepted)
    }
}

/// Copies each image of a shared template once.
struct ImageCopier<'a> {
    /// The project of the originals.
    owner: Uuid,
    /// The name of the new template.
    template: &'a str,
    /// By the name of the original.
    copies: BTreeMap<String, ObjectRef>,
    accepted: AcceptedShare,
}

impl ImageCopier<'_> {
    /// `drive_type` is `None` for the VM's own image, whose copy is deleted with the template. The
    /// original's name appears neither in the copy nor in an error.
    fn copy(
        &mut self,
        request: &mut Request<'_>,
        txn: &mut Txn,
        name: &str,
        drive_type: Option<&str>,
    ) -> Result<ObjectRef> {
        if let Some(copy) = self.copies.get(name) {
            return Ok(copy.clone());
        }

        let original = object::get::<Image>(request.state, Some(self.owner), name)?;
        let Some(original) = original.filter(|image| image.status.state == ImageState::Ready)
        else {
            return Err(Error::conflict("an image of the shared template is not ready")
                .hint("try again later"));
        };

        // The last eight digits of a `UUIDv7` are random, which keeps the name apart from others.
        let suffix = (request.fresh_uid)().simple().to_string().split_off(24);
        let stem = image_stem(self.template);
        let meta = match drive_type {
            Some(drive_type) => {
                DraftMeta { name: format!("{stem}-{drive_type}-{suffix}"), ..DraftMeta::default() }
            }
            None => DraftMeta {
                name: format!("template-{stem}-{suffix}"),
                labels: [(IMAGE_LABEL.to_owned(), self.template.to_owned())].into(),
                ..DraftMeta::default()
            },
        };

        let (image, task) = shared_image::import_copy(request, txn, &original, meta)?;
        self.accepted.images.push(Name::new(image.name())?);
        self.accepted.tasks.push(task);
        self.copies.insert(name.to_owned(), image.reference());
        Ok(image.reference())
    }
}
