//! The type of the reply to each request that has only one, so that a caller need not match on [`CallReply`].

use quorate_model::backup::Backup;
use quorate_model::fleet::ClusterSummary;
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::region::RegionHealth;
use quorate_model::remedy::{Intervened, Intervention};
use quorate_model::view::ClusterView;

use crate::{CallReply, CallRequest};

/// A request, and the type of its reply.
pub trait Ask {
    type Reply;

    fn request(self) -> CallRequest;
    /// `None` for a reply of another type.
    fn reply(reply: CallReply) -> Option<Self::Reply>;
}

macro_rules! replies {
    ($($ask:ty: $own:pat => $request:expr, $variant:ident($found:ident) => $reply:ty = $value:expr;)*) => {$(
        impl Ask for $ask {
            type Reply = $reply;

            fn request(self) -> CallRequest {
                let $own = self;
                $request
            }

            fn reply(reply: CallReply) -> Option<$reply> {
                if let CallReply::$variant($found) = reply { Some($value) } else { None }
            }
        }
    )*};
}

pub struct View;
pub struct Clusters;
pub struct Regions;
pub struct Backups;

replies! {
    View: _ => CallRequest::View, View(view) => ClusterView = *view;
    Clusters: _ => CallRequest::Clusters, Clusters(all) => Vec<ClusterSummary> = all;
    Regions: _ => CallRequest::Regions, Regions(all) => Vec<RegionHealth> = all;
    Backups: _ => CallRequest::Backups, Backups(all) => Vec<Backup> = all;
    Inquiry: inquiry => CallRequest::Inspect(inquiry), Inspection(found) => Inspection = found;
    Intervention: asked => CallRequest::Intervene(asked), Intervened(outcome) => Intervened = outcome;
}
