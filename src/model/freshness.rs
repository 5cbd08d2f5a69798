//! How long each kind of evidence describes the present.

use crate::Span;

/// A report by which a node may be chosen, or a vote counted.
pub const DECISION: Span = Span::secs(2);
/// A peer's report, in the view that an agent gives without a plane.
pub const PEER: Span = Span::secs(3);
/// A node's own account of its health, however irregular its heartbeats were.
pub const NODE: Span = Span::secs(4);
/// What a primary reports about its links and logical slots.
pub const LOGICAL: Span = Span::secs(5);
/// An observation of a supervised cluster.
pub const SUPERVISOR: Span = Span::secs(5);
/// What the plane has found out about itself.
pub const PLANE: Span = Span::secs(5);
/// What an agent reports beside its server, such as routes and backups.
pub const AGENT: Span = Span::secs(10);
/// A node's vitals.
pub const VITALS: Span = Span::secs(30);
/// An agent's checks of its server's slots, archiver and configuration. An idle one makes them every minute.
pub const SURVEY: Span = Span::secs(150);
/// A listing of the backup repository. A slow one is read only every few minutes.
pub const REPOSITORY: Span = Span::secs(3_600);
