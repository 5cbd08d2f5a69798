//! An agent's reports on one stream: the first and those with news are whole, and the others have only
//! what changed. The plane can therefore leave a change unread for a moment.
//!
//! The body of a change is the CRC-32 of the resulting message as four big-endian bytes, and then
//! [`edits`] of the previous one. The sequence number and the ages change, so every heartbeat has them.

use quorate_messages::FromAgent;
use quorate_model::edits;
use quorate_model::observation::NodeReport;
use quorate_model::report_changes::may_change_decision;
use tonic::Status;

use crate::channel::DOCUMENT_BYTES_MAX;
use crate::proto::Envelope;

pub const CHANGE: &str = "report-change";
const WHOLE: &str = "from-agent";

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_be_bytes()
}

/// The agent's end of a stream of reports.
#[derive(Debug, Default)]
pub struct ReportEncoder {
    previous: Option<(NodeReport, String)>,
}

impl ReportEncoder {
    /// The next envelope. All must be sent, in order.
    pub fn seal(&mut self, report: NodeReport) -> Envelope {
        let message = FromAgent::Report(Box::new(report));
        let whole = crate::seal(WHOLE, &message);
        let FromAgent::Report(report) = message else { return whole };
        let Ok(new) = str::from_utf8(&whole.body) else {
            return whole;
        };
        let old = self.previous.as_ref().filter(|(old, _)| !may_change_decision(old, &report));
        let edits = old.map(|(_, old)| edits::between(old, new));
        self.previous = Some((*report, new.to_owned()));
        let Some(edits) = edits.filter(|edits| edits.len() < new.len()) else { return whole };
        let body = [&checksum(&whole.body), edits.as_bytes()].concat();
        Envelope { kind: CHANGE.into(), body, ..whole }
    }
}

/// The plane's end.
#[derive(Debug, Default)]
pub struct ReportDecoder {
    previous: String,
}

impl ReportDecoder {
    /// Turns a change into the whole report, and returns any other envelope as it is. After an error the
    /// stream has to end, so that the agent begins again with a whole report.
    pub fn complete(&mut self, envelope: Envelope) -> Result<Envelope, Status> {
        if envelope.kind != CHANGE {
            if envelope.kind == WHOLE && envelope.body.starts_with(b"{\"report\":") {
                self.previous = String::from_utf8_lossy(&envelope.body).into_owned();
            }
            return Ok(envelope);
        }
        let applied = envelope.body.split_first_chunk().and_then(|(expected, edits)| {
            let new = edits::apply(&self.previous, str::from_utf8(edits).ok()?)?;
            (new.len() <= DOCUMENT_BYTES_MAX && checksum(new.as_bytes()) == *expected)
                .then_some(new)
        });
        let gap = || Status::data_loss("a heartbeat does not follow from the agent's last report");
        self.previous = applied.ok_or_else(gap)?;
        Ok(Envelope { kind: WHOLE.into(), body: self.previous.clone().into(), ..envelope })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports() -> [NodeReport; 3] {
        [(1, "good"), (2, "poor"), (3, "poor")].map(|(sequence, complaint)| {
            let report = quorate_model::fixtures::report("n1");
            NodeReport { sequence, complaint: complaint.into(), ..report }
        })
    }

    fn sent() -> [Envelope; 3] {
        let mut encoder = ReportEncoder::default();
        reports().map(|report| encoder.seal(report))
    }

    #[test]
    fn changes_give_the_whole_reports() {
        let mut decoder = ReportDecoder::default();
        let whole = reports().map(|report| ReportEncoder::default().seal(report));
        assert!(sent()[1].body.len() * 10 < whole[1].body.len());
        for (change, whole) in sent().into_iter().zip(whole) {
            assert_eq!(decoder.complete(change).unwrap(), whole);
            decoder.complete(crate::seal(WHOLE, &FromAgent::AuditHead(None))).unwrap();
        }
    }

    #[test]
    fn news_is_sent_whole() {
        use quorate_model::fixtures::{report, stepped_down};
        let mut encoder = ReportEncoder::default();
        let kinds = [report, report, stepped_down].map(|of| encoder.seal(of("n1")).kind);
        assert_eq!(kinds, [WHOLE, CHANGE, WHOLE]);
    }

    #[test]
    fn a_change_after_a_gap_does_not_renew_an_old_report() {
        let [first, second, third] = sent();
        let mut decoder = ReportDecoder::default();
        assert!(decoder.complete(second).is_err());
        decoder.complete(first).unwrap();
        assert!(decoder.complete(third).is_err());
    }
}
