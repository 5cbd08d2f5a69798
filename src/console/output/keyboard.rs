//! Reads the terminal on a thread of its own. Drawing then cannot delay a key and so hide that it was pasted,
//! and a read that spins on a closed terminal cannot keep the console from exiting.

use std::io;
use std::pin::Pin;
use std::task::Poll;
use std::time::Instant;

use crossterm::event::{Event, EventStream};
use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream as _, StreamExt as _};

use crate::update::BURST_GAP;

/// Each event, and whether it arrived together with the one before it.
pub(crate) type Keys = ReceiverStream<(io::Result<Event>, bool)>;

/// Starts the thread. It ends when the stream is closed or dropped.
pub(crate) fn read() -> io::Result<Keys> {
    let (sender, receiver) = mpsc::channel(1_024);
    let runtime = quorate_os::threads::local_builder().build()?;
    let forward = move || {
        // The stream ends only when the terminal is no longer read.
        let _last = sender.clone();
        runtime.block_on(forward(sender));
    };
    quorate_os::threads::named("keyboard").spawn(forward)?;
    Ok(ReceiverStream::new(receiver))
}

/// Stops reading, so that another program gets the keys.
pub(crate) async fn stop(keys: &mut Keys) {
    keys.close();
    while keys.as_ref().sender_strong_count() > 0 {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
}

async fn forward(sender: mpsc::Sender<(io::Result<Event>, bool)>) {
    let mut events = EventStream::new();
    let mut ahead = None;
    let mut last = None::<Instant>;
    loop {
        let was_waiting = ahead.is_some();
        let event = match ahead.take() {
            Some(event) => event,
            None => tokio::select! {
                Some(event) = events.next() => event,
                () = sender.closed() => return,
            },
        };
        let together = was_waiting || last.is_some_and(|last| last.elapsed() <= BURST_GAP.std());
        last = Some(Instant::now());
        // Look ahead before the event can be shown: what is waiting now was not typed in reply to it.
        let poll =
            std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut events).poll_next(context)));
        if let Poll::Ready(next) = poll.await {
            ahead = next;
        }
        if sender.send((event, together)).await.is_err() {
            return;
        }
    }
}

/// Whether the terminal has gone away. No SIGHUP says so if the script that started the console traps it.
pub(crate) fn is_closed() -> bool {
    let output = io::stdout();
    let mut watched = [PollFd::new(&output, PollFlags::empty())];
    let polled = rustix::event::poll(&mut watched, Some(&Timespec::default()));
    polled.is_ok() && watched[0].revents().contains(PollFlags::HUP)
}
