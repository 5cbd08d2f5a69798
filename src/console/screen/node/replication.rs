//! A node's Replication tab: its slots, and the WAL that waits for the archive.

use quorate_model::inspection::Replication;
use quorate_model::text::counted;
use quorate_presentation::{Ink, Sentence, number};

use crate::model::Model;
use crate::view::list::{self, List};
use crate::view::page::Page;

pub(super) fn page<'a>(model: &'a Model, found: &'a Replication) -> Page<'a> {
    let list = List {
        id: "slots",
        title: "SLOTS",
        columns: &["SLOT", "TYPE", "ACTIVE", "WAL STATUS", "RETAINED"],
        widths: &[(list::width(model) * 2 / 5).min(63), 9, 7, 11],
        none: "There are no replication slots.",
    };
    let (slots, _) = list.show(
        model,
        &found.slots,
        |slot| slot.name.clone(),
        |slot| {
            let ink = if matches!(&*slot.wal_status, "lost" | "unreserved") {
                Ink::Bad
            } else {
                Ink::Text
            };
            let active = if slot.active { "yes" } else { "no" };
            let retained = slot.retained_bytes.map_or("-".into(), number::bytes);
            (
                ink,
                [
                    slot.name.clone(),
                    slot.kind.clone(),
                    active.into(),
                    slot.wal_status.clone(),
                    retained,
                ],
            )
        },
    );
    let [archived, failed] =
        [&found.last_archived, &found.last_failed].map(|last| last.as_ref().map(|(_, at)| *at));
    let ink = if found.archives && failed > archived { Ink::Bad } else { Ink::Text };
    let mut archive = vec![
        Sentence::new()
            .say(ink, format!("Backlog: {}", counted(found.files_waiting as usize, "WAL file"))),
    ];
    archive.extend(
        (!found.archives)
            .then(|| Sentence::text("This server does not archive in its current role.")),
    );
    for (label, ink, last) in [
        ("Last archived", Ink::Text, &found.last_archived),
        ("Last failure", ink, &found.last_failed),
    ] {
        archive.extend(last.iter().map(|(file, at)| {
            Sentence::new().say(ink, format!("{label}: {file} at {}", model.clock(*at)))
        }));
    }
    let foot = match found.slots.iter().any(|slot| slot.name.starts_with("quorate_")) {
        true => Sentence::new()
            .say(Ink::Muted, "the agent advances the quorate_ slots, which are normally inactive"),
        false => Sentence::new(),
    };
    Page {
        foot,
        ..Page::new(vec![list::text(model, "archive", "ARCHIVE", &archive).least(4), slots])
    }
}
