//! The types of the values that a field of the model accepts.

use std::collections::BTreeMap;

use novacron_model::cluster::member::MemberRole;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::cloud_init::GuestAgentSetup;
use novacron_model::compute::vm::{DiskBus, NicModel};
use novacron_model::identity::provider::ProviderKind;
use novacron_model::network::balancer::{
    Algorithm, BackendProtocol, CheckKind, ListenerProtocol, ProxyProtocol,
};
use novacron_model::storage::catalogue::ImageName;
use novacron_model::storage::image::ImageFormat;
use novacron_model::storage::pool::PoolTier;
use novacron_model::{Name, ProjectName, Secret};
use serde::Serialize;

use super::Partial;

/// A value whose JSON may stand in a field of type `F`.
#[diagnostic::on_unimplemented(message = "a field of type `{F}` cannot be set to a `{Self}`")]
pub trait Encodes<F>: Serialize {}

/// Lets a value, owned or borrowed, stand in a field, required or optional.
macro_rules! encodes {
    ([$($generics:tt)*] $value:ty => $field:ty) => {
        impl<$($generics)*> Encodes<$field> for $value {}
        impl<$($generics)*> Encodes<$field> for &$value {}
        impl<$($generics)*> Encodes<Option<$field>> for $value {}
        impl<$($generics)*> Encodes<Option<$field>> for &$value {}
    };
}

encodes!([T: Serialize] T => T);
encodes!([T] Partial<T> => T);
encodes!([T] Vec<Partial<T>> => Vec<T>);
// In a merge patch, `None` removes the key.
encodes!([K: Serialize, V: Serialize] BTreeMap<K, Option<V>> => BTreeMap<K, V>);
encodes!([] str => String);
encodes!([T: Text] str => T);
encodes!([T: Text] String => T);
encodes!([T: Text] Vec<String> => Vec<T>);

/// A type that is a string in JSON, and that is sent as the user typed it.
trait Text {}

impl Text for ImageName {}
impl Text for Name {}
impl Text for ProjectName {}
impl Text for Secret {}

// The flags for these enums take one of a list of keywords.
impl Text for Algorithm {}
impl Text for BackendProtocol {}
impl Text for CheckKind {}
impl Text for DiskBus {}
impl Text for Driver {}
impl Text for GuestAgentSetup {}
impl Text for ImageFormat {}
impl Text for ListenerProtocol {}
impl Text for MemberRole {}
impl Text for NicModel {}
impl Text for PoolTier {}
impl Text for ProviderKind {}
impl Text for ProxyProtocol {}
