use super::*;
use tidegate_core::machine::Time;

#[test]
fn every_kind_of_step_is_drawn() {
    let mut diagram = Diagram::new("The ack was lost.");
    let (client, broker) = (diagram.participant("client"), diagram.participant("broker"));
    diagram.message(Time::ZERO, client, broker, "send");
    diagram.lost(Time::from_millis(1), broker, client, "ack");
    diagram.note(Time::from_millis(2), broker, "idle");
    diagram.alert(Time::from_secs(5), client, "stall");
    assert_eq!(
        text(&diagram),
        "The ack was lost.

                  client      broker
      0.000000 s  |- send --->|
      0.001000 s  | x-- ack --|
      0.002000 s  |           | [idle]
      5.000000 s  ! stall     |
"
    );
}

#[test]
fn truncation_keeps_the_context_of_alerts_and_counts_the_rest() {
    let mut diagram = Diagram::new("");
    let node = diagram.participant("node");
    for second in (0..100).filter(|second| *second != 20) {
        diagram.note(Time::from_secs(second), node, second.to_string());
    }
    diagram.alert(Time::from_secs(20), node, "fault");
    diagram.truncate(30);
    diagram.truncate(5);
    let rows = diagram.steps.iter().map(|step| (step.omitted, &*step.text));
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [(19, "19"), (0, "fault"), (0, "21"), (76, "98"), (0, "99")]
    );
}

#[test]
fn untrusted_text_and_indices_are_harmless() {
    let hostile = "<script>\u{1b}[2J";
    let mut diagram = Diagram::new(hostile);
    let node = diagram.participant(hostile);
    diagram.note(Time::NEVER, node, hostile.repeat(1_000));
    diagram.message(Time::ZERO, node, usize::MAX, "nowhere");
    assert!(!html(&diagram).contains("<script"));
    assert!(!text(&diagram).contains('\u{1b}'));
    assert!(!text(&diagram).contains("nowhere"));
}
