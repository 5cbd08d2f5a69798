//! A switchover under Sentinel that loses no write.
//!
//! After a bare `SENTINEL FAILOVER`, the old master keeps acknowledging writes for about ten seconds.
//! So the master is paused and drained first, and demoted as soon as the target is promoted. If this
//! process dies in between, the pause expires, and [`GUARD`] makes the old master refuse writes.

use std::time::Duration;

use quorate_model::Span;
use quorate_model::loss::LossAssessment;
use quorate_model::supervised::{Attempt, Server, Setting};
use quorate_model::wording::Basis;
use quorate_os as os;
use quorate_wire::redis::{Connection, Info, host_and_port};

use crate::sentinel::{GUARD, PRIORITY, Sentinels};

/// A Sentinel reads its replicas' priorities every ten seconds.
const NOTICED_MAX: Duration = Duration::from_secs(15);
const DRAIN_MAX: Duration = Duration::from_secs(1);
const PAUSE: Span = Span::secs(10);
/// For Sentinel's promotion, and again for its announcement. Both end within the pause.
const SENTINEL_MAX: Duration = Duration::from_secs(4);
/// The length of the PING that a paused master still sends to its replicas.
const PING_BYTES: u64 = 14;

/// Polls until `find` has a result.
async fn within<T, F: Future<Output = Option<T>>>(
    limit: Duration,
    every_ms: u64,
    find: impl Fn() -> F,
) -> Option<T> {
    let found = async {
        loop {
            match find().await {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(every_ms)).await,
            }
        }
    };
    tokio::time::timeout(limit, found).await.ok()
}

/// `held` and `last` are the old master's state when it was paused and just before its demotion.
fn loss(from: &Server, held: &Info, last: &Info, promoted: &Info) -> Option<LossAssessment> {
    let only_pings = last.offset().checked_sub(held.offset())?.is_multiple_of(PING_BYTES);
    let reached = promoted.number("second_repl_offset")?.checked_sub(1)?;
    let has_all = promoted.text("master_replid2") == held.replid() && reached >= held.offset();
    let basis = Basis::HandedOver { holder: from.node.clone(), offset: held.offset() };
    (only_pings && has_all).then(|| basis.proves(vec![from.node.clone()], &[]))
}

/// Makes a former master a replica, and sends its clients away.
async fn demote(old: &mut Connection, master: &str) -> Result<Info, String> {
    let (host, port) = host_and_port(master).ok_or("the new master has no address")?;
    let (last, ()): (String, ()) =
        old.pipeline(&[&["INFO"], &["REPLICAOF", host, &port.to_string()]]).await?;
    old.call::<()>(&["CLIENT", "UNPAUSE"]).await?;
    for kind in ["normal", "pubsub"] {
        old.call::<()>(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]).await?;
    }
    Ok(Info::parse(&last))
}

impl Sentinels {
    async fn redis(&self, address: &str) -> Result<Connection, String> {
        Connection::tcp(address, &self.redis_login)
            .await
            .map_err(|error| format!("{address}: {error}"))
    }

    /// Sentinel closes the connections of a server that it reconfigures, so each call has its own.
    async fn info(&self, address: &str) -> Option<Info> {
        self.redis(address).await.ok()?.info().await.ok()
    }

    pub(super) async fn switch_over<F: Future<Output = Result<(), String>>>(
        &self,
        (from, to): (&Server, &Server),
        restore: &[Setting],
        recheck: impl Fn() -> F,
    ) -> Attempt {
        let attempt = match self.prefer(to).await {
            Ok(sentinel) => match recheck().await {
                Ok(()) => self.hand_over(&sentinel, from, to).await,
                Err(why) => Err(why),
            },
            Err(why) => Err(why),
        };
        match attempt {
            // The guard stays while Sentinel may still promote the target.
            Ok(unknown @ Attempt::Unknown(_)) => unknown,
            attempt => match (self.restore(restore).await, attempt) {
                (Ok(()), Ok(made)) => made,
                (Ok(()), Err(why)) => Attempt::Refused(format!("nothing was changed: {why}")),
                (Err(why), _) => Attempt::Unknown(why),
            },
        }
    }

    /// Makes `to` the first choice of one Sentinel, and returns that Sentinel's address.
    async fn prefer(&self, to: &Server) -> Result<String, String> {
        self.redis(&to.address).await?.call::<()>(&["CONFIG", "SET", PRIORITY, "1"]).await?;
        let noticed = || async {
            let prefers = |view: &crate::sentinel::View| {
                let mut first =
                    view.replicas.iter().filter(|replica| replica.text("slave-priority") == "1");
                first.next().is_some_and(|replica| replica.address() == to.address)
                    && first.next().is_none()
            };
            Some(self.views().await.ok()?.into_iter().find(prefers)?.address)
        };
        let failed = || format!("no Sentinel sees {} as the only replica with priority 1", to.node);
        within(NOTICED_MAX, 200, noticed).await.ok_or_else(failed)
    }

    /// Pauses the master, and returns its state once `to` has all of its writes.
    async fn drain(&self, master: &mut Connection, to: &Server) -> Result<Info, String> {
        master.call::<()>(&["CLIENT", "PAUSE", &PAUSE.as_millis().to_string(), "WRITE"]).await?;
        let held = master.info().await?;
        let online = held.replicas().iter().filter(|replica| replica.online).count();
        master.call::<()>(&["CONFIG", "SET", GUARD, &online.max(1).to_string()]).await?;
        let has_all = || async {
            self.info(&to.address)
                .await
                .filter(|at| at.replid() == held.replid() && at.offset() >= held.offset())
        };
        within(DRAIN_MAX, 2, has_all)
            .await
            .ok_or_else(|| format!("{} did not catch up within 1 s", to.node))?;
        Ok(held)
    }

    /// An error means that Sentinel was not asked, or refused.
    async fn hand_over(
        &self,
        sentinel: &str,
        from: &Server,
        to: &Server,
    ) -> Result<Attempt, String> {
        let mut master = self.redis(&from.address).await?;
        let mut chosen = Connection::tcp(sentinel, &self.login).await?;
        let replicas: Vec<String> = self
            .view(sentinel.into())
            .await?
            .replicas
            .iter()
            .map(|replica| replica.address())
            .collect();
        if !replicas.contains(&to.address) {
            return Err(format!("Sentinel no longer lists {}", to.node));
        }
        let began = os::now();
        let held = self.drain(&mut master, to).await?;
        // Without a reply, the failover may have started all the same.
        let started = chosen.call::<()>(&["SENTINEL", "FAILOVER", &self.name]).await;
        if let Err(quorate_wire::redis::Error::Refused(why)) = started {
            return Err(format!("Sentinel refused: {why}"));
        }
        // Sentinel may still choose another replica, and one that hangs must not delay the others.
        let promoted = |address: &String| {
            let address = address.clone();
            let held = &held;
            Box::pin(async move {
                let follows =
                    |info: &Info| info.is_primary() && info.text("master_replid2") == held.replid();
                let info =
                    within(SENTINEL_MAX, 5, || async { self.info(&address).await.filter(follows) })
                        .await;
                info.map(|info| (address, info)).ok_or(())
            })
        };
        let Ok(((address, promoted), _)) =
            futures_util::future::select_ok(replicas.iter().map(promoted)).await
        else {
            return Ok(Attempt::Unknown("Sentinel has promoted no replica yet".into()));
        };
        let last = match demote(&mut master, &address).await {
            Ok(last) => last,
            Err(why) => {
                return Ok(Attempt::Unknown(format!("{} was not demoted: {why}", from.node)));
            }
        };
        let loss = loss(from, &held, &last, &promoted).filter(|_| os::now().since(began) < PAUSE);
        let announced = || async {
            (self.view(sentinel.into()).await.ok()?.master.address() == address).then_some(())
        };
        within(SENTINEL_MAX, 50, announced).await;
        Ok(Attempt::Made { took: os::now().since(began), loss })
    }

    pub(super) async fn restore(&self, settings: &[Setting]) -> Result<(), String> {
        let mut errors = vec![];
        for setting @ Setting { address, name, value } in settings {
            if let Err(why) = self.restore_one(setting).await {
                errors.push(format!(
                    "run CONFIG SET {name} {value} on {address}, which failed: {why}"
                ));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    async fn restore_one(&self, Setting { address, name, value }: &Setting) -> Result<(), String> {
        let mut server = self.redis(address).await?;
        if name == GUARD && server.info().await?.is_primary() {
            // A master that Sentinel has replaced must not accept writes again.
            let named = self.views().await.map(|views| views[0].master.address());
            if let Some(master) = named.ok().filter(|master| master != address) {
                demote(&mut server, &master).await?;
            }
        }
        server.call::<()>(&["CONFIG", "SET", name, value]).await?;
        if name == GUARD {
            server.call::<()>(&["CLIENT", "UNPAUSE"]).await?;
        }
        // Sentinel has saved the temporary value. This fails on a server without a file.
        let _ = server.call::<()>(&["CONFIG", "REWRITE"]).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_loss_is_claimed_only_if_the_target_has_every_write() {
        let at =
            |offset: u64| Info::parse(&format!("master_replid:a\nmaster_repl_offset:{offset}"));
        let proved = |last, replid: &str, switch: u64| {
            let promoted =
                Info::parse(&format!("master_replid2:{replid}\nsecond_repl_offset:{switch}"));
            loss(&Server::default(), &at(100), &at(last), &promoted).is_some()
        };
        assert!(proved(100, "a", 101) && proved(128, "a", 115));
        assert!(!proved(100, "a", 100) && !proved(100, "b", 101) && !proved(131, "a", 101));
    }
}
