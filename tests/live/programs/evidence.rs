//! Evidence through `age`, with the manual's commands.

use super::shell;
use crate::harness::{Cluster, quick};

#[test]
fn evidence_is_encrypted_and_verified_without_a_plain_file() {
    let mut cluster = Cluster::start(quick());
    cluster.switch_over(&[]);
    let (identity, directory) = (cluster.lab().identity("auditor"), tempfile::tempdir().unwrap());
    let run = |script: &str| {
        let program = env!("CARGO_BIN_EXE_quorate");
        // No file can be created in /proc, not even one without a name.
        let quorate = format!(
            r#"quorate() (ca=$PWD/ca.pem; cd /proc; TMPDIR=/proc {program:?} "${{@/ca.pem/$ca}}")"#
        );
        shell(
            directory.path(),
            &format!("export QUORATE_IDENTITY={identity:?}\n{quorate}\n{script}"),
        )
    };
    run(
        r#"cp "$QUORATE_IDENTITY/ca.pem" .; age-keygen -o auditor.key; age-keygen -y auditor.key >auditor.pub"#,
    );
    let section = include_str!("../../../docs/operate/audit.md")
        .split("## Encrypting evidence")
        .nth(1)
        .unwrap();
    let printed = run(section.split("```").nth(1).unwrap().trim_start_matches("sh"));
    assert_eq!(printed.matches("sealed by the control plane").count(), 2, "{printed}");
    for (damage, status) in [("sed '$d'", "5"), ("sed s/node-2/node-9/", "5"), ("sed d", "1")] {
        let pipe = format!(
            "age -d -i auditor.key audit.jsonl.age | {damage} | quorate audit verify --file - --ca ca.pem >&2 || echo $?"
        );
        assert_eq!(run(&pipe), status, "{damage}");
    }
    assert_eq!(run("quorate audit pack --out - >/dev/full || echo $?"), "1");
}
