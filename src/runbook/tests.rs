//! Loading runbooks: what is refused, where, and with which hint.

use std::path::Path;

use proptest::prelude::*;

use super::definition::Choice;
use super::*;

fn refusal(steps: &str) -> String {
    let text = format!("id: r\ntitle: R\nparams: {{node: {{type: node}}}}\nsteps:\n{steps}\n");
    Runbook::parse(Path::new("r.yaml"), &text).unwrap_err().to_string()
}

fn check(that: &str) -> String {
    format!("  - id: a\n    check:\n      that: \"{that}\"\n      timeout: 1m")
}

#[test]
fn mistakes_are_refused_with_their_place_and_the_nearest_word() {
    for (steps, place, words) in [
        ("  - {id: a, tsak: x}".into(), "5:13", "did you mean \"task\""),
        ("  - {id: a}".into(), "5:10", "exactly one of task"),
        ("  - {id: a, task: x, notify: y}".into(), "5:10", "exactly one of task"),
        (
            "  - {id: a, task: x, next: verfy}\n  - {id: verify, task: x}".into(),
            "5:28",
            "did you mean \"verify\"",
        ),
        (
            "  - {id: a, task: x, next: end}\n  - {id: b, task: x}".into(),
            "6:10",
            "no step leads to step \"b\"",
        ),
        (
            "  - {id: a, task: x}\n  - {id: b, task: x, next: a}".into(),
            "6:28",
            "only ask options may jump back",
        ),
        ("  - {id: a, task: x}\n  - {id: a, task: x}".into(), "6:10", "used twice"),
        ("  - {id: a, task: x, on_failure: end}".into(), "5:34", "applies only to check"),
        ("  - {id: a, action: {order: drian}}".into(), "5:29", "did you mean \"drain\""),
        ("  - {id: a, action: {order: drain}}".into(), "5:29", "take node"),
        (
            "  - {id: a, check: {that: quorum.reached, timeout: soon}}".into(),
            "5:52",
            "not a duration",
        ),
        (
            "  - {id: a, check: {that: quorum.reached, for: 2m, timeout: 1m}}".into(),
            "5:61",
            "never pass",
        ),
        ("  - {id: a, task: \"on ${params.nod}\"}".into(), "5:32", "did you mean \"node\""),
        ("  - {id: a, task: \"on ${params.node\"}".into(), "5:23", "no closing"),
        (check("clustr.writable"), "7:14", "did you mean \"cluster\""),
        (check("cluster.writeable"), "7:22", "did you mean \"writable\""),
        (check("nodes.filter(n, true).all(m, m.elegible)"), "7:45", "did you mean \"eligible\""),
        (check("cluster.state == 'helthy'"), "7:32", "did you mean \"healthy\""),
        (check("cluster.rto_ms > '5'"), "7:22", "is a number"),
        (check("cluster.state"), "7:13", "true or false"),
        (check("cluster.why.contians('x')"), "7:26", "did you mean \"contains\""),
        (check("cluster.epoch >"), "7:13", "invalid CEL"),
        (check("nodes.all(a, nodes.all(b, nodes.all(c, true)))"), "7:13", "nested 2 deep"),
        (check("[['a'].map(x, x + x)[0]].all(x, true)"), "7:13", "must not contain a loop"),
        (check("['a'].map(x, x + x).all(x, true)"), "7:13", "only on nodes"),
        (check(&format!("{}true{}", "(".repeat(400), ")".repeat(400))), "7:13", "32 levels"),
        (check(&format!("1{} > 0", " + 1".repeat(200))), "7:13", "32 levels"),
        (check(&"true && ".repeat(200)), "7:13", "the limit is 1000"),
    ] {
        let refusal = refusal(&steps);
        assert!(
            refusal.starts_with(&format!("r.yaml:{place}: ")),
            "{place} {steps:.80}\n{refusal}"
        );
        assert!(refusal.contains(words), "{steps:.80}\n{refusal}");
    }
}

#[test]
fn a_users_file_overrides_a_built_in_runbook_however_it_was_saved() {
    let directory = tempfile::tempdir().unwrap();
    let write =
        |name: &str, text: &[u8]| std::fs::write(directory.path().join(name), text).unwrap();
    let load = || Library::load(Some(directory.path())).map_err(|problem| problem.to_string());
    let own = "\u{feff}id: failback\r\ntitle: Ours\r\nsteps:\r\n  - id: a\r\n    task: |\r\n      $${HOME}\r\n";
    write("Ours.YML", own.as_bytes());
    write(".#Ours.yaml", b"an editor's lock file");
    let library = load().unwrap();
    let StepBody::Task(text) = &library.get("failback").unwrap().steps[0].body else { panic!() };
    assert_eq!(text.source(), "${HOME}");
    assert_eq!(library.summaries(None).len(), Library::load(None).unwrap().summaries(None).len());

    for (text, words) in [
        (own.as_bytes().to_vec(), "is also used by"),
        (b"id: x\ntitle: Gr\xf6\xdfe\n".to_vec(), "second.yaml:2:10: the text is not UTF-8"),
        (vec![b'#'; 70_000], "larger than the limit of 64 KiB"),
    ] {
        write("second.yaml", &text);
        let refusal = load().unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn every_built_in_runbook_names_contacts_and_an_escalation() {
    let library = Library::load(None).unwrap();
    let all = library.summaries(None);
    assert_eq!(all.len(), 21);
    for summary in all {
        let runbook = library.get(&summary.id).unwrap();
        assert!(!runbook.contacts.is_empty() && !runbook.escalation.is_empty(), "{}", summary.id);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_expression_is_compiled_or_refused_with_its_line(
        that in r"(nodes|cluster|\.|all|has|size|n|é|[()\[\]{},!?:'\\+<-]|&&|==|1|9e999| in ){1,12}"
    ) {
        let text = format!("id: r\ntitle: R\nwhen: {that:?}\nsteps: [{{id: a, task: x}}]");
        if let Err(problem) = Runbook::parse(Path::new("r.yaml"), &text) {
            prop_assert!(problem.place.is_some(), "{problem}");
        }
    }
}

#[test]
fn the_built_in_options_keep_their_numbers_and_ids() {
    let (library, mut found) = (Library::load(None).unwrap(), vec![]);
    for file in Library::files("builtin".as_ref()).unwrap() {
        let name = file.file_stem().unwrap().to_str().unwrap();
        let runbook = library.get(name).unwrap();
        for step in &runbook.steps {
            let StepBody::Ask { options, .. } = &step.body else { continue };
            found.extend((1..).zip(options).map(|(number, Choice { id, goto, .. })| {
                let (id, target) = (id.as_ref().unwrap(), runbook.target_name(*goto));
                format!("{name} {} {number} {id} {target}", step.id)
            }));
        }
    }
    found.sort();
    let frozen = std::fs::read_to_string("../../tests/formats/runbook-options.txt").unwrap();
    assert_eq!(found, Vec::from_iter(frozen.lines().filter(|line| !line.starts_with('#'))));
}

#[test]
fn an_options_id_is_a_unique_word() {
    let ask = |ids: [&str; 2]| {
        let options = ids.map(|id| format!("{{id: {id}, label: x, goto: end}}")).join(", ");
        refusal(&format!("  - {{id: a, ask: {{question: q, options: [{options}]}}}}"))
    };
    assert!(ask(["go", "go"]).contains("listed twice"));
    assert!(ask(["go", "'1'"]).contains("is not an id"));
}
