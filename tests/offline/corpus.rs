//! Runs the saved fuzzing corpus (`tests/fuzz/corpus`) through the fuzz targets' entry points.

#[path = "../fuzz/parsers.rs"]
mod parsers;

fn each(target: &str, parser: impl Fn(&[u8]) -> bool) -> (usize, usize) {
    let directory = std::path::Path::new("tests/fuzz/corpus").join(target);
    let mut files: Vec<_> =
        std::fs::read_dir(&directory).unwrap().map(|f| f.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty(), "{} is empty", directory.display());
    let understood = files.iter().filter(|f| parser(&std::fs::read(f).unwrap())).count();
    (understood, files.len())
}

fn text(parser: impl Fn(&str) -> bool) -> impl Fn(&[u8]) -> bool {
    move |data| std::str::from_utf8(data).is_ok_and(&parser)
}

#[test]
fn the_corpus_is_parsed_or_rejected() {
    for (target, (understood, files)) in [
        ("cluster", each("cluster", text(parsers::cluster))),
        ("policy", each("policy", text(parsers::policy))),
        ("scenario", each("scenario", text(parsers::scenario))),
        ("journal", each("journal", text(parsers::journal))),
        ("wire", each("wire", parsers::wire)),
    ] {
        assert!(understood > 0, "{target}: none of {files} files parses: the corpus is stale");
    }
}
