//! Sealed exports, from the writer to the signature check.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quorate_audit::check::check;
use quorate_audit::exporter::{Exporter, Known};
use quorate_audit::{sample_chain, seal};
use quorate_model::record::ChainedRecord;
use quorate_model::seal::{ExportFormat, Filter, Head};

use super::*;
use crate::testing::issue;

fn export(
    log: &[ChainedRecord],
    format: ExportFormat,
    filter: &Filter,
    by: &Credentials,
) -> Vec<String> {
    let mut text = String::new();
    let head =
        log.last().map(|last| Head { number: last.number, hash: last.hash.clone() }).unwrap();
    let known = Known { head, witnesses: Default::default() };
    let mut exporter = Exporter::begin(format, filter.clone(), known, &mut text);
    for record in log {
        exporter.push(record.number, &serde_json::to_string(record).unwrap(), &mut text);
    }
    let about = ("c".into(), quorate_os::wall(), "auditor".into());
    exporter.finish(about, None, |statement| by.seal(statement), &mut text).unwrap();
    text.lines().map(String::from).collect()
}

fn verify(lines: &[String], authorities: &Authorities) -> Result<u64, String> {
    let checked = check(lines.join("\n").as_bytes()).map_err(|e| e.to_string())?;
    authorities.verify(&checked.seal.ok_or("unsealed")?.0)?;
    Ok(checked.count)
}

/// The log with one record changed, and every hash recomputed.
fn rechained(log: &[ChainedRecord], changed: usize) -> Vec<ChainedRecord> {
    let mut previous = quorate_audit::GENESIS.to_owned();
    let again = |(at, old): (usize, &ChainedRecord)| {
        let mut record = old.record.clone();
        record.text += if at == changed { " was harmless" } else { "" };
        let sealed = seal(old.number, &previous, record);
        previous.clone_from(&sealed.hash);
        sealed
    };
    log.iter().enumerate().map(again).collect()
}

#[test]
fn every_kind_of_tampering_with_an_export_is_detected() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [plane, user] = &issue(ours.path(), &["plane", "admin"])[..] else { panic!() };
    let other_plane = &issue(theirs.path(), &["plane"])[0];
    let authorities = Authorities::read(&ours.path().join("ca.pem")).unwrap();
    let config = Config {
        cases: 64,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    };
    proptest!(config, |(count in 3_usize..30, at: usize, other: usize, csv: bool, extract: bool)| {
        let format = if csv { ExportFormat::Csv } else { ExportFormat::Jsonl };
        let mut log = sample_chain(count as u64 * 2);
        log.iter_mut().step_by(2).for_each(|r| r.record.actor = "oncall".into());
        let log = rechained(&log, usize::MAX);
        let filter = Filter { actor: extract.then(|| "oncall".into()), ..Filter::default() };
        let (count, step) = if extract { (count, 2) } else { (count * 2, 1) };
        let good = export(&log, format, &filter, plane);
        prop_assert_eq!(verify(&good, &authorities), Ok(count as u64));

        let (at, other) = (at % (count - 1), other % count);
        let (line, number) = (at + usize::from(csv), |at: usize| at * step + 1);
        let fails_at = |at: usize, tamper: &dyn Fn(&mut Vec<String>)| {
            let mut lines = good.clone();
            tamper(&mut lines);
            let error = verify(&lines, &authorities).unwrap_err();
            assert!(error.contains(&format!("at record {}:", number(at))), "{error}");
        };
        fails_at(at, &|lines| lines[line] = lines[line].replace("record ", "forged "));
        fails_at(at, &|lines| lines[line] = lines[line].replacen("phase", "drill", 1));
        fails_at(at + 1, &|lines| _ = lines.remove(line));
        fails_at(at + 1, &|lines| lines.swap(line, line + 1));
        let copy = good[other + usize::from(csv)].clone();
        fails_at(other, &|lines| lines.insert(line + usize::from(other == at), copy.clone()));

        let (seal, cut) = (&good[good.len() - 1..], &good[..=line]);
        prop_assert!(verify(cut, &authorities).unwrap_err().contains("was cut off"));
        prop_assert!(verify(&[cut, seal].concat(), &authorities).unwrap_err().contains("covers"));
        let forged = rechained(&log, at * step);
        let by_user = export(&forged, format, &filter, user);
        let old_seal = [&by_user[..by_user.len() - 1], seal].concat();
        prop_assert!(verify(&old_seal, &authorities).unwrap_err().contains("recomputed"));
        prop_assert!(verify(&by_user, &authorities).unwrap_err().contains("\"admin\""));
        let foreign = export(&forged, format, &filter, other_plane);
        prop_assert!(verify(&foreign, &authorities).unwrap_err().contains("this authority"));
        let mut edited = check(good.join("\n").as_bytes()).unwrap().seal.unwrap().0;
        edited.statement = check(by_user.join("\n").as_bytes()).unwrap().seal.unwrap().0.statement;
        prop_assert!(authorities.verify(&edited).unwrap_err().contains("signature"));
    });
}

#[test]
fn what_editors_add_does_not_break_a_seal_and_an_empty_extract_has_one() {
    let directory = tempfile::tempdir().unwrap();
    let plane = &issue(directory.path(), &["plane"])[0];
    let authorities = Authorities::read(&directory.path().join("ca.pem")).unwrap();
    for format in [ExportFormat::Jsonl, ExportFormat::Csv] {
        let lines = export(&sample_chain(3), format, &Filter::default(), plane);
        let saved = format!("\u{feff}{}\r\n\r\n", lines.join("\r\n"));
        assert_eq!(verify(&[saved], &authorities), Ok(3));
        let none = Filter { kind: Some("drill".into()), ..Filter::default() };
        assert_eq!(verify(&export(&sample_chain(3), format, &none, plane), &authorities), Ok(0));
    }
}
