//! `--lane` and `--substrate`: how a scenario is simulated.

use clap::{Args, ValueEnum};

use tidegate_scenario::{Config, Lane, Substrate};

#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct LaneArguments {
    /// Simulation lane [default: event, or wire for real client code, atomic batches and core NATS]
    #[arg(long, value_enum)]
    lane: Option<LaneName>,
    /// Network simulator for the wire lane [default: event]
    #[arg(long, value_enum)]
    substrate: Option<SubstrateName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LaneName {
    /// State machines on an event queue; fastest
    Event,
    /// Real client code speaking the NATS wire protocol
    Wire,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SubstrateName {
    /// Exact timing, with bandwidth and TCP window limits
    Event,
    /// The turmoil crate: 1 ms steps, up to 200 publishers, no bandwidth limits, windows or cuts
    Turmoil,
}

impl LaneArguments {
    /// The lane for a scenario. Fails if a substrate is combined with the event lane.
    pub(super) fn lane(self, config: &Config) -> Result<Lane, String> {
        let lane = match self.lane {
            None => config.lane(),
            Some(LaneName::Event) => Lane::Event,
            Some(LaneName::Wire) => Lane::Wire(Substrate::Event),
        };
        match (lane, self.substrate) {
            (Lane::Event, Some(_)) => {
                Err("--substrate is for the wire lane; add --lane wire".to_owned())
            }
            (Lane::Wire(_), Some(SubstrateName::Event)) => Ok(Lane::Wire(Substrate::Event)),
            (Lane::Wire(_), Some(SubstrateName::Turmoil)) => Ok(Lane::Wire(Substrate::Turmoil)),
            (lane, None) => Ok(lane),
        }
    }

    /// These options as command-line arguments.
    pub(super) fn words(self) -> Vec<String> {
        let word = |value: Option<clap::builder::PossibleValue>| {
            value.map(|value| value.get_name().to_owned())
        };
        let lane = word(self.lane.and_then(|lane| lane.to_possible_value()));
        let substrate = word(self.substrate.and_then(|word| word.to_possible_value()));
        [("--lane", lane), ("--substrate", substrate)]
            .into_iter()
            .filter_map(|(flag, word)| Some([flag.to_owned(), word?]))
            .flatten()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use tidegate_scenario::Spec;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        lane: LaneArguments,
    }

    fn parse(words: &[&str]) -> LaneArguments {
        let words = std::iter::once("x").chain(words.iter().copied());
        Command::parse_from(words).lane
    }

    #[test]
    fn lane_defaults_to_scenario() {
        let text = "format = 1\nabout = \"x\"\n[[publishers]]\n";
        let core = Spec::parse("a", text).unwrap().config;
        let extra = Spec::parse("a", &format!("{text}client = \"jetstream-extra\"\n"));
        let extra = extra.unwrap().config;
        let wire = Lane::Wire(Substrate::Event);
        assert_eq!(parse(&[]).lane(&core), Ok(Lane::Event));
        assert_eq!(parse(&[]).lane(&extra), Ok(wire));
        assert_eq!(parse(&["--lane", "wire"]).lane(&core), Ok(wire));
        assert!(parse(&["--substrate", "event"]).lane(&core).is_err());
        let both = ["--lane", "wire", "--substrate", "event"];
        assert_eq!(parse(&both).words(), both);
    }
}
