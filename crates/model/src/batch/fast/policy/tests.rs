use std::collections::BTreeMap;

use super::*;

fn parse(text: &str) -> Result<Expression, SyntaxError> {
    let parameters = BTreeMap::from([("max_step".to_owned(), -2.5)]);
    Expression::parse(text, Signal::ALL, &parameters)
}

fn value(text: &str) -> f64 {
    let expression = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    expression.evaluate(|signal| match signal {
        Signal::Flow => 7.0,
        Signal::Rate => 0.3,
        _ => 3.0,
    })
}

/// A seeded source of choices.
struct Choices(u64);

impl Choices {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes());
        self.0 % bound
    }

    /// A sum of products, and its value.
    fn sum(&mut self, depth: u8) -> (String, f64) {
        let (mut text, mut sum) = self.product(depth);
        for _ in 0..self.below(3) {
            let (term, value) = self.product(depth);
            (text, sum) = match self.below(2) {
                0 => (format!("{text} + {term}"), sum + value),
                _ => (format!("{text}-{term}"), sum - value),
            };
        }
        (text, sum)
    }

    fn product(&mut self, depth: u8) -> (String, f64) {
        let (mut text, mut product) = self.operand(depth);
        for _ in 0..self.below(3) {
            let (factor, value) = self.operand(depth);
            (text, product) = match self.below(2) {
                0 if value != 0.0 => (format!("{text} / {factor}"), product / value),
                _ => (format!("{text}*{factor}"), product * value),
            };
        }
        (text, product)
    }

    fn operand(&mut self, depth: u8) -> (String, f64) {
        if depth == 0 || self.below(2) == 0 {
            let leaves = [
                ("flow", 7.0),
                ("rate", 0.3),
                ("max_step", -2.5),
                ("2", 2.0),
                ("1e-1", 0.1),
            ];
            let (text, value) = leaves[self.below(5) as usize];
            return (text.to_owned(), value);
        }
        let [(a, x), (b, y), (c, z)] = [(); 3].map(|()| self.sum(depth - 1));
        match self.below(8) {
            0 => (format!("({a})"), x),
            1 => (format!("-({a})"), -x),
            2 => (format!("floor({a})"), x.floor()),
            3 => (format!("-abs({a})"), -x.abs()),
            4 => (format!("min({a}, {b}, {c})"), x.min(y).min(z)),
            5 => (format!("floor(max({a}, {b}))"), x.max(y).floor()),
            6 => (format!("clamp({a}, {b}, {c})"), x.max(y).min(z)),
            _ => (
                format!("if({a} < {b}, {c}, {a})"),
                if x < y { z } else { x },
            ),
        }
    }
}

#[test]
fn random_expressions_match_native_arithmetic() {
    let mut choices = Choices(1);
    for _ in 0..500 {
        let (text, expected) = choices.sum(2);
        assert_eq!(value(&text), expected, "{text}");
    }
}

#[test]
fn random_text_is_compiled_or_located() {
    let pieces = [
        "flow", "min", "if", "(", ")", ",", "-", "!", "*", "<=", " ", "1", ".", "e", "é", "{", "\n",
    ];
    let mut choices = Choices(2);
    for _ in 0..5_000 {
        let length = choices.below(9);
        let text: String = (0..length)
            .map(|_| pieces[choices.below(pieces.len() as u64) as usize])
            .collect();
        let lowered = syntax::lower(&text, Signal::ALL, &BTreeMap::new());
        assert_eq!(lowered.is_ok(), parse(&text).is_ok(), "{text}");
        if let Err(error) = lowered {
            assert!(error.position <= text.chars().count() + 1, "{text}");
        }
    }
}

#[test]
fn an_undefined_value_spreads_unless_its_branch_is_skipped() {
    for text in [
        "if(1, 0/0, 7)",
        "if(0, 7, 0/0)",
        "if(0/0, 3, 7)",
        "if(0/0 > 1, 3, 7)",
        "if(1, if(1, 0/0, 3), 7)",
        "clamp(0/0, 3, 9)",
        "min(3, 0/0)",
        "max(0/0, 3)",
        "pow(0/0, 0)",
        "!(0/0)",
        "1 && 0/0",
        "0/0 || 1",
    ] {
        assert!(value(text).is_nan(), "{text}");
    }
    for (text, expected) in [
        ("if(0, 0/0, 7)", 7.0),
        ("if(1, 3, 0/0)", 3.0),
        ("if(1, if(0, 0/0, 3), 7)", 3.0),
        ("0 && 0/0", 0.0),
        ("1 || 0/0", 1.0),
    ] {
        assert_eq!(value(text), expected, "{text}");
    }
}

#[test]
fn logic_binds_loosest() {
    assert_eq!(value("flow > 5 && rate >= 1 || !(acked != 3)"), 1.0);
    assert_eq!(value("flow == 7 && rate + 1 <= 1"), 0.0);
    assert_eq!(value("pow(2, log2(8)) + sqrt(16) + ceil(rate)"), 13.0);
    assert_eq!(value("round(1_000.5)"), 1_001.0);
}

#[test]
fn errors_name_the_position_and_the_fix() {
    for (text, position, fix) in [
        ("", 1, "the expression ends"),
        ("flow * (2 + ", 13, "the expression ends"),
        ("flow + flwo", 8, "unknown name `flwo`"),
        ("2 * mean(flow)", 5, "unknown function `mean`"),
        ("clamp(flow, 1)", 1, "takes 3 arguments, not 2"),
        ("flow > 1 ? 2 : 3", 10, "if(condition"),
        ("flow ^ 2", 6, "pow(x, y)"),
        ("since_ack > 5ms", 13, "in seconds"),
        ("flow)", 5, "found `)`"),
        (&"(".repeat(1_000), 34, "nested"),
    ] {
        let error = parse(text).unwrap_err();
        assert_eq!(error.position, position, "{text}: {error}");
        assert!(error.message.contains(fix), "{text}: {error}");
    }
    let early = Expression::parse("1 + rate", Signal::INITIAL, &BTreeMap::new());
    assert!(early.unwrap_err().message.contains("when a batch opens"));
}

fn governor(flow: &str, ack_delay: Option<Time>) -> Governor {
    let policy = CustomPolicy::new(None, parse(flow).ok(), ack_delay);
    Governor::new(&Arc::new(policy), Time::ZERO)
}

#[test]
fn flow_is_clamped_to_the_request() {
    let next = |flow| governor(flow, None).on_ack(10, 10, 100, Pressure::default());
    let flows = ["1e9", "1 / 0", "-5", "0.5", "41.9", "0 / 0"].map(next);
    assert_eq!(
        flows,
        [Some(100), Some(100), Some(1), Some(1), Some(41), None]
    );
}

#[test]
fn signals_describe_the_batch() {
    for (signal, expected) in [
        ("rate + 0.5", 1_000),
        ("message_size + 0.5", 300),
        ("since_ack * 1e3", 10),
        ("acked", 10),
    ] {
        let (mut governor, mut flow) = (governor(signal, None), None);
        for message in 1..=100 {
            governor.observe(Time::from_millis(message), Some(300));
            if message % 10 == 0 {
                flow = governor.on_ack(10, 10, u16::MAX, Pressure::default());
            }
        }
        assert_eq!(flow, Some(expected), "{signal}");
    }
}

#[test]
fn timer_follows_the_oldest_unacknowledged_message() {
    let at = Time::from_millis;
    let mut governor = governor("flow", Some(at(5)));
    assert_eq!(governor.observe(at(1), Some(1)), Some(at(6)));
    governor.on_ack(1, 1, 1, Pressure::default());
    for now in [3, 4] {
        assert_eq!(governor.observe(at(now), Some(1)), None);
        governor.wait();
    }
    assert_eq!(governor.on_timer(at(6), true), Some(at(8)));
    assert_eq!(governor.on_timer(at(8), true), Some(at(8)));
    governor.on_ack(2, 5, 5, Pressure::default());
    assert_eq!(governor.observe(at(9), None), Some(at(14)));
    assert_eq!(governor.on_timer(at(14), true), None);
}
