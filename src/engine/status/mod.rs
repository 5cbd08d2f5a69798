//! What users see: the cluster view, explanations and recovery options.
//!
//! `view` builds the `ClusterView` from the engine's state, and includes each `RecoveryOption` that
//! `recovery_options` finds. `explain` builds the `Explanation` for `quorate why`. None of them
//! changes the engine. When no control plane is reachable, an agent builds a smaller view with
//! `without_plane`.

pub(super) mod explain;
pub(super) mod recovery_options;
mod resilience;
pub(super) mod view;
pub mod without_plane;
