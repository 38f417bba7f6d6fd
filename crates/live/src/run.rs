//! One live run, from a prepared target to what was found in the stream.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::LiveError;
use crate::faults::chaos::Chaos;
use crate::faults::cluster::Cluster;
use crate::generator::fleet::{Ended, Fleet, LiveWorld, Published, PublisherFailure};
use crate::generator::probes::Probes;
use crate::interrupt::Interrupts;
use crate::monitoring::poll::{Monitor, MonitorReport, Monitored};
use crate::servers::local::LocalServers;
use crate::streams::guard::spare;
use crate::streams::target::Target;
use crate::verification::readback::read_back;
use crate::verification::verify::ReadBack;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::PayloadContent;
use tidegate_model::event::Observer;
use tidegate_observe::measure::{GeneratorStats, ServerSeries};
use tidegate_scenario::{IDENTIFIED, LiveSettings, Publishers, Scenario};

/// So long may publishers go on without a server, unless a fault of the file keeps it: one that restarts is back
/// by then.
const WITHOUT_SERVER: Duration = Duration::from_secs(10);
/// So long may probes take to end where the publishing was cut short: how many messages they had stored is
/// known only then.
const END_OF_PROBES: Duration = Duration::from_secs(2);

/// What to know of a run whose publishers went by async-nats unasked.
const DETOUR: &str = "publishers went by connections of async-nats, which take more processor time: ours have no \
                      TLS, nkeys and credentials files";

/// How a live run is done.
#[derive(Clone, Debug)]
pub struct RunOptions<'a> {
    /// Seed of arrivals and sizes.
    pub seed: Seed,
    /// Read the stream back and compare.
    pub read_back: bool,
    /// The servers, if they are our own: their death ends the run.
    pub own_servers: Option<&'a LocalServers>,
    /// Tells the user what is waited for.
    pub say: fn(&str),
}

impl RunOptions<'_> {
    /// Ends when servers of our own are gone.
    async fn servers_gone(&self) -> LiveError {
        match self.own_servers {
            Some(servers) => servers.gone().await,
            None => std::future::pending().await,
        }
    }
}

/// What came out, besides the events.
#[derive(Clone, PartialEq, Debug)]
pub struct LiveOutcome {
    /// How the publishing ended.
    pub ended: Ended,
    /// Version of the server, as it says.
    pub server_version: String,
    /// The servers, without credentials.
    pub servers: String,
    /// When publishing ended.
    pub published_until: Time,
    /// What the generator took and had left; `None` when it did not come to publish.
    pub generator: Option<GeneratorStats>,
    /// What the servers said of themselves while it went on.
    pub monitored: Vec<ServerSeries>,
    /// What a reader of the result should know.
    pub notes: Vec<String>,
    /// Publishers that an error ended.
    pub failures: Vec<PublisherFailure>,
    /// What the stream has; `None` when it was not read, or a signal came meanwhile.
    pub read_back: Option<ReadBack>,
}

impl LiveOutcome {
    /// Whether the run ended before its file says, so that results are partial.
    pub const fn is_partial(&self) -> bool {
        match self.ended {
            Ended::Complete => false,
            Ended::TimeLimit | Ended::Signal(_) => true,
        }
    }
}

/// Runs `scenario` against `target` and tells everything to `observers`.
///
/// A signal, or the time limit of the file, lets publishers end their batches; the outcome says so.
///
/// # Errors
/// The publishers cannot connect, or the stream cannot be read back; the events told so far stand.
pub async fn run(
    scenario: &Scenario,
    target: &Target,
    observers: &mut [&mut dyn Observer],
    options: &RunOptions<'_>,
    interrupts: &mut Interrupts,
) -> Result<LiveOutcome, LiveError> {
    let settings = &scenario.settings;
    check_target(scenario, target)?;
    // the stream may hold messages of other runs, even of the same seed
    let run = xxh3_64(target.connection().client.new_inbox().as_bytes());
    let fleet = Fleet::connect(
        settings,
        &scenario.file,
        options.seed,
        run,
        target.connector(),
    );
    let fleet = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(cut_short(target, signal)),
        fleet = fleet => fleet?,
    };
    let cluster = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(cut_short(target, signal)),
        cluster = cluster(scenario, target, options) => cluster?,
    };
    let mut probes = Probes::connect(scenario, target).await?;
    let ran = play(
        scenario,
        (fleet, run),
        (target, cluster),
        &mut probes,
        observers,
        (options, interrupts),
    )
    .await;
    let removed = probes.remove(target).await;
    let mut outcome = ran?;
    // What was measured stands.
    outcome.notes.extend(removed.err().map(|error| {
        format!("the stream that probes purged may still be there; remove it by hand: {error}")
    }));
    Ok(outcome)
}

/// [`run`], compiled with this crate's optimisation level. The code of a bare `async fn` is generated in
/// the crate that polls it.
#[inline(never)]
pub fn run_boxed<'a>(
    scenario: &'a Scenario,
    target: &'a Target,
    observers: &'a mut [&mut dyn Observer],
    options: &'a RunOptions<'_>,
    interrupts: &'a mut Interrupts,
) -> LocalBoxFuture<'a, Result<LiveOutcome, LiveError>> {
    Box::pin(run(scenario, target, observers, options, interrupts))
}

/// The run itself: publishing, with probes and faults beside it, and reading back.
async fn play(
    scenario: &Scenario,
    (fleet, run): (Fleet, u64),
    (target, cluster): (&Target, Option<Cluster<'_>>),
    probes: &mut Probes,
    observers: &mut [&mut dyn Observer],
    (options, interrupts): (&RunOptions<'_>, &mut Interrupts),
) -> Result<LiveOutcome, LiveError> {
    let settings = &scenario.settings;
    let mut observers: Vec<&mut dyn Observer> = observers
        .iter_mut()
        .map(|observer| &mut **observer as _)
        .collect();
    let world = LiveWorld::new(settings, &mut observers).saying(options.say);
    let chaos = cluster
        .as_ref()
        .map(|cluster| Chaos::new(&settings.faults, cluster, &world));
    let lost = lost(target, options, chaos.as_ref());
    let live = settings.live.clone().unwrap_or_default();
    let monitor = Monitor::start(
        monitored(&live, options.own_servers),
        target.first_stream().to_owned(),
        Duration::from_nanos(live.monitor_every.0.as_nanos()),
        world.clock(),
    );
    let publishing = fleet.run(settings, &world, lost, interrupts);
    let patience = |published: &Published| match published.hurried {
        true => Some(Duration::ZERO),
        false => (!published.is_whole()).then_some(END_OF_PROBES),
    };
    let (published, probed) = tokio::select! {
        biased;
        published = probes.beside(&world, publishing, patience) => published,
        Err(error) = made(chaos.as_ref()) => return Err(error),
    };
    if let Some(lost) = published.lost {
        return Err(lost);
    }
    let losses = world.claims().lost_connections();
    let mut ended = published.ended;
    let published_until = world.now();
    let complaint = target.connector().complaint();
    let said = monitor.map_or_else(MonitorReport::default, Monitor::finish);
    let generator = Some(world.generator(published.spent));
    if let Some(chaos) = chaos.as_ref().filter(|_| !published.hurried) {
        tokio::select! {
            biased;
            signal = interrupts.next() => return Ok(LiveOutcome {
                published_until,
                generator,
                monitored: said.series,
                notes: said.notes,
                failures: published.failures,
                ..cut_short(target, signal)
            }),
            healed = heal(chaos, target) => healed?,
        }
    }
    let mut found = None;
    let mut unread = None;
    if options.read_back && !published.hurried {
        let content = PayloadContent::new(run);
        tokio::select! {
            biased;
            signal = interrupts.next() => ended = Ended::Signal(signal),
            result = read_back(target, settings, &content, (&world, probed)) => match result {
                Ok(result) => found = Some(result),
                // Who broke the run off knows that it is partial; what was measured stands.
                Err(error) if matches!(ended, Ended::Signal(_)) => unread = Some(error),
                Err(error) => return Err(error),
            },
            gone = options.servers_gone() => return Err(gone),
            lost = target.connection().lost() => return Err(lost),
        }
    }
    let mut notes = chaos.map_or_else(Vec::new, Chaos::into_notes);
    notes.extend(said.notes);
    notes.extend(complaint.map(|complaint| format!("a server said: {complaint}")));
    notes.extend((losses > 0).then(|| lost_connections(losses)));
    notes.extend(published.is_detour.then(|| DETOUR.to_owned()));
    notes.extend(settings.publishers.iter().filter_map(only_counted));
    notes.extend(unread.map(|error| format!("the stream was not read back: {error}")));
    Ok(LiveOutcome {
        ended,
        failures: published.failures,
        published_until,
        generator,
        monitored: said.series,
        read_back: found,
        notes,
        ..cut_short(target, 0)
    })
}

/// The servers that are asked about themselves: our own, or those that the file names.
fn monitored(live: &LiveSettings, own: Option<&LocalServers>) -> Vec<Monitored> {
    match own {
        Some(own) => own.monitored().collect(),
        None => {
            let named = live.monitor.iter().map(|url| Monitored {
                name: None,
                url: url.clone(),
            });
            named.collect()
        }
    }
}

/// A run with replicas or faults needs to know who leads.
async fn cluster<'a>(
    scenario: &Scenario,
    target: &Target,
    options: &RunOptions<'a>,
) -> Result<Option<Cluster<'a>>, LiveError> {
    let settings = &scenario.settings;
    if settings.stream.replicas == 1 && settings.faults.is_empty() {
        return Ok(None);
    }
    Cluster::connect(target, options.own_servers)
        .await
        .map(Some)
}

/// Ends when there is no server any more, and no fault of the file is the reason.
async fn lost(
    target: &Target,
    options: &RunOptions<'_>,
    chaos: Option<&Chaos<'_, '_>>,
) -> LiveError {
    let meant = || chaos.is_some_and(Chaos::keeps_a_server);
    tokio::select! {
        biased;
        gone = options.servers_gone() => gone,
        lost = target.connection().lost_unless(WITHOUT_SERVER, meant) => lost,
    }
}

/// After the publishing: the servers are well again, and so is our way to them.
async fn heal(chaos: &Chaos<'_, '_>, target: &Target) -> Result<(), LiveError> {
    chaos.heal().await?;
    target.connection().up_within(WITHOUT_SERVER).await;
    Ok(())
}

/// Ends when a fault cannot be made.
async fn made(chaos: Option<&Chaos<'_, '_>>) -> Result<std::convert::Infallible, LiveError> {
    match chaos {
        Some(chaos) => chaos.run().await,
        None => std::future::pending().await,
    }
}

fn lost_connections(losses: u64) -> String {
    match losses {
        1 => "one connection of a publisher was lost; what was under way on it may be lost too"
            .to_owned(),
        _ => format!(
            "connections of publishers were lost {losses} times; what was under way on them may be lost too"
        ),
    }
}

/// That messages of a group cannot be told apart where the stream is read back, if so.
fn only_counted(group: &Publishers) -> Option<String> {
    let smallest = group.payload.smallest();
    (smallest < IDENTIFIED).then(|| {
        format!(
            "{}: payloads may be as small as {smallest}, and below {IDENTIFIED} none has room for what names its \
             message: those are only counted by subject when the stream is read back, and held to the number that \
             acks cover",
            group.name
        )
    })
}

fn cut_short(target: &Target, signal: u8) -> LiveOutcome {
    LiveOutcome {
        ended: Ended::Signal(signal),
        server_version: target.connection().version.clone(),
        servers: target.connector().shown().to_owned(),
        published_until: Time::ZERO,
        generator: None,
        monitored: Vec::new(),
        notes: Vec::new(),
        failures: Vec::new(),
        read_back: None,
    }
}

/// Whether `scenario` can be run against `target`, before anything of it is.
///
/// # Errors
/// Its messages are too large for the server, or it may remove messages of others and its file does not allow that.
pub fn check_target(scenario: &Scenario, target: &Target) -> Result<(), LiveError> {
    check_payloads(scenario, target)?;
    spare(scenario, target)
}

/// A message above the server's limit would end the connection, not the message: servers may be
/// configured to take less than files may ask for.
fn check_payloads(scenario: &Scenario, target: &Target) -> Result<(), LiveError> {
    let most = target.connection().max_payload as u64;
    for (index, group) in scenario.settings.publishers.iter().enumerate() {
        let largest = group.largest_message().0;
        if largest > most {
            return Err(LiveError::Scenario {
                file: scenario.file.clone(),
                message: format!(
                    "publishers[{index}].payload: messages have up to {largest} bytes with their \
                     headers; this server takes {most} (max_payload)"
                ),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Bytes;
    use tidegate_scenario::{PayloadSize, SizeRange};

    #[test]
    fn a_group_whose_messages_may_be_too_short_to_name_themselves_is_named() {
        let from = |least: u64| {
            only_counted(&Publishers {
                name: "short".to_owned(),
                payload: PayloadSize::Range(SizeRange {
                    min: Bytes(least),
                    max: Bytes(100),
                }),
                ..Publishers::default()
            })
        };
        assert_eq!(from(16), None);
        let note = from(15).unwrap();
        assert!(
            note.starts_with("short: payloads may be as small as 15B")
                && note.contains("only counted"),
            "{note}"
        );
    }
}
