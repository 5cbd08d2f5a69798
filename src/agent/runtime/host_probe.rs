//! Finds out whether a peer's kernel answers a connection.

use std::io::{self, ErrorKind};
use std::net::TcpStream;

use quorate_machine::HostProbed;
use quorate_model::{NodeId, Span, Timestamp};

pub(super) async fn probe(
    address: String,
    node: NodeId,
    began: Timestamp,
    timeout: Span,
) -> HostProbed {
    HostProbed { node, began, is_unanswered: is_unanswered(&address, timeout).await }
}

/// A failure on this host, such as that of a name's lookup, says nothing about the other one.
async fn is_unanswered(address: &str, timeout: Span) -> bool {
    let resolver = quorate_wire::resolver::system();
    let Ok(addresses) = resolver.resolve(address, timeout.std()).await else { return false };
    // A blocking call finds an answer that came in time, however late this process gets the CPU.
    let connect =
        |to| tokio::task::spawn_blocking(move || TcpStream::connect_timeout(&to, timeout.std()));
    let attempts = futures_util::future::join_all(addresses.into_iter().map(connect)).await;
    attempts.iter().all(|attempt| matches!(attempt, Ok(Err(error)) if is_silence(error)))
}

fn is_silence(error: &io::Error) -> bool {
    use ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_no_process_serves_is_an_answer() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(!is_unanswered(&address, Span::secs(30)).await, "nothing accepts it");
        drop(listener);
        assert!(!is_unanswered(&address, Span::secs(30)).await, "it is refused");
    }
}
