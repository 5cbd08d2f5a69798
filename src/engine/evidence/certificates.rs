//! Warns early about expiring certificates, because after expiry no agent or user can connect.

use quorate_model::observation::Certificate;
use quorate_model::reason::Problem;
use quorate_model::{NodeId, Span};

use crate::handlers::Health;

/// A certificate with less validity left than this causes a warning.
const WARN_BEFORE_EXPIRY: Span = Span::secs(30 * 24 * 3_600);
/// The same for the engine's own state, which decisions rest on.
const ENGINE_LIMIT: Span = Span::secs(14 * 24 * 3_600);

/// Whether the certificate expires soon. Short-lived certificates are renewed late, so for them the
/// threshold is a quarter of their lifetime.
pub fn is_ending(certificate: &Certificate) -> bool {
    certificate.left < WARN_BEFORE_EXPIRY.min(Span(certificate.lifetime.0 / 4))
}

impl Health<'_> {
    /// The first of the certificates that expire soon.
    pub(crate) fn expiring_certificate(&self) -> Option<Problem> {
        let reported = self.nodes.iter().filter(|(_, m)| !m.verdict.is_suspect_or_failed());
        let of_nodes = reported.filter_map(|(node, m)| Some((node, m.report.as_ref()?)));
        let of_nodes = of_nodes
            .flat_map(|(node, r)| r.certificates.iter().map(move |c| (NodeId::as_str(node), c)));
        let own = self.plane.certificates.iter().map(|c| ("the plane", c));
        let ending = of_nodes.chain(own).filter(|(_, c)| is_ending(c) && c.left < ENGINE_LIMIT);
        let (whose, first) = ending.min_by_key(|(_, c)| c.until)?;
        Some(Problem::Certificate { whose: whose.to_owned(), certificate: first.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(left_h: u64, lifetime_h: u64) -> Certificate {
        Certificate {
            what: "own".into(),
            left: Span::secs(left_h * 3_600),
            lifetime: Span::secs(lifetime_h * 3_600),
            ..Certificate::default()
        }
    }

    #[test]
    fn expiry_is_reported_in_advance() {
        for (left, lifetime, told) in [
            (24 * 31, 24 * 365, false),
            (24 * 29, 24 * 365, true),
            (0, 24 * 365, true),
            // Renewed automatically every day, with at least a third of its lifetime left.
            (8, 24, false),
            (5, 24, true),
        ] {
            assert_eq!(is_ending(&certificate(left, lifetime)), told, "{left} of {lifetime}");
        }
        assert!(certificate(24 * 13, 1).ends("n1").contains("in 13 days"));
        assert!(certificate(5, 1).ends("n1").contains("in 5 h 00 min"));
        assert!(certificate(0, 1).ends("n1").contains("expired"));
    }
}
