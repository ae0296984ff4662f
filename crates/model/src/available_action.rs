//! Which actions a caller can take on a VM or volume now.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::Error;

/// The actions of a VM or volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AvailableActions {
    /// Each action, whether it is allowed or not.
    pub items: Vec<AvailableAction>,
}

/// Whether an action can be taken now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AvailableAction {
    /// The action's name, such as `start`, `snapshot` or `resize`.
    pub name: String,
    /// The caller's permissions and the object's state allow it. A request can still be refused for
    /// its arguments, or for lack of capacity.
    pub allowed: bool,
    /// Why it is not allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// The work in progress that it may have to wait for, such as `VM "web" is being backed up`.
    pub waiting_for: Vec<String>,
}
