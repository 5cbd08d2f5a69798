//! A finding keeps the parts of the message that it quotes.

use quorate_engine::testing::World;
use quorate_model::finding::Code;
use quorate_model::fixtures::report;
use quorate_model::message::message;
use quorate_model::topology::Strategy;

#[test]
fn an_agents_hint_becomes_the_remedy_and_an_older_agents_text_is_shown_whole() {
    let finding = |is_older| {
        let mut own = report("n2");
        own.resource.unfit.push(message!("a; b (hint: c)").and("d").hint("call f(x)"));
        let sent = if is_older { own } else { own.with_message_parts() };
        let sent = serde_json::to_value(sent).unwrap();
        assert_eq!(sent["resource"]["unfit"][0], "a; b (hint: c); d (hint: call f(x))");
        let mut world = World::steady(Strategy::Automatic);
        world.receive(serde_json::from_value(sent).unwrap());
        world.pass(1);
        let sources = crate::Sources { engine: Some(&world.engine), ..Default::default() };
        let mut view = world.engine.view().clone();
        crate::assess(&mut view, sources);
        let found = view.finding(Code::SuccessorUnfit).unwrap();
        [found.summary.as_str(), found.evidence(), &found.remedy].map(str::to_owned)
    };
    assert_eq!(finding(false), ["n2: a; b (hint: c)", "d", "call f(x)"]);
    let whole = "n2: a; b (hint: c); d (hint: call f(x))";
    assert_eq!(finding(true), [whole, "", "remove the obstacle on n2"]);
}
