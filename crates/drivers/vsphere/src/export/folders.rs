//! Finds the folder of every VM.

use std::collections::BTreeMap;

use novacron_model::Result;

use crate::objects::{VM, unescape_name};
use crate::soap::{Client, Properties, property_set};
use crate::xml::{reference, tag};

const CLASSES: [&str; 4] = [VM, "Folder", "Datacenter", "VirtualApp"];
const ANCESTORS_MAX: usize = 64;

/// Each VM's folder as `/DC1/vm/prod/web` and as `/prod/web`, by the VM's ID.
pub(super) async fn of_all_vms(client: &Client) -> Result<BTreeMap<String, Vec<String>>> {
    let session = client.session().await?;
    let mut arguments = session.this("viewManager");
    arguments += &reference("container", "Folder", session.content.text_at("rootFolder"));
    arguments.extend(CLASSES.map(|class| tag("type", class)));
    arguments += &tag("recursive", true);
    let view = client.call("CreateContainerView", &arguments).await?;
    let view = view.text_at("returnval");

    let properties = CLASSES.map(|class| match class {
        VM => property_set(VM, &["parent", "parentVApp"]),
        "VirtualApp" => property_set(class, &["name", "parentFolder", "parentVApp"]),
        _ => property_set(class, &["name", "parent"]),
    });
    let spec = format!(
        "{}<objectSet>{}<skip>true</skip><selectSet xsi:type=\"TraversalSpec\">\
         <type>ContainerView</type><path>view</path></selectSet></objectSet>",
        properties.concat(),
        reference("obj", "ContainerView", view),
    );

    let objects = client.retrieve_spec(&spec).await;
    // The view also ends with the session.
    let _ = client.call("DestroyView", &reference("_this", "ContainerView", view)).await;
    let objects = objects?;

    let by_id = objects.iter().map(|object| (object.id.as_str(), object)).collect();
    let vms = objects.iter().filter(|object| object.class == VM);
    Ok(vms.map(|vm| (vm.id.clone(), paths(vm, &by_id))).collect())
}

fn paths(vm: &Properties, by_id: &BTreeMap<&str, &Properties>) -> Vec<String> {
    let parent_of = |object: &Properties| {
        let links = ["parentVApp", "parentFolder", "parent"];
        links.into_iter().find_map(|link| by_id.get(object.text(link)).copied())
    };
    let ancestors = std::iter::successors(parent_of(vm), |object| parent_of(object));
    let ancestors: Vec<_> = ancestors.take(ANCESTORS_MAX).collect();

    let path = |objects: &[&Properties]| {
        let names: Vec<_> =
            objects.iter().rev().map(|object| unescape_name(object.text("name"))).collect();
        format!("/{}", names.join("/"))
    };

    // The web client hides the folder `vm` below each datacenter.
    let datacenter = ancestors.iter().position(|object| object.class == "Datacenter");
    let visible = datacenter.map(|position| path(&ancestors[..position.saturating_sub(1)]));
    std::iter::once(path(&ancestors)).chain(visible).collect()
}
