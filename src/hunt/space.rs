//! The variants of one NATS scenario, and what counts as a problem in them.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::Value;
use tidegate_hunt::{KnownBug, Problem, Reproduction, SHRINK_TIME, Size, Space, Trial};
use tidegate_model::event::BatchNumber;
use tidegate_observe::judge::{Findings, Judge as _, Judges, PubAckAgreesWithTheStream, cause};
use tidegate_sim::program::{Origin, Program};
use tidegate_sim::unmodelled::Unmodelled;
use tidegate_sim::{Coverage, SimError, check, check_on, check_program};

use super::document::{items, items_mut, remove};
use super::known_bugs::Release;
use super::program::{DryRun, may_time_out};
use super::{generate, reproduce, simplify};
use crate::confirmation::{self, Confirmation};
use crate::run::{Launcher, RealServer, ShellCommand};
use crate::{Cancel, Error, Publisher};
use tidegate_report::Warning;
use tidegate_scenario::Spec;
use tidegate_scenario::{Config, RunsIn};

/// A run cannot be interrupted, so this bounds how far a search overruns its budget.
const MAX_MESSAGES: u64 = 5_000_000;
/// Replaces `batches = 0`, which publishes until `stop`.
const BOUNDED_BATCHES: u32 = 3;
/// A run on real servers takes a few tenths of a second, and shrinking a case takes a few hundred runs.
const REAL_SERVER_SHRINK_TIME: Duration = Duration::from_secs(90);
/// The seeds on which the model may show a real server's finding. They miss a cause of every fourth run 1 % of the time.
pub(super) const MODEL_SEEDS: u64 = 16;
const FAILURE_WITHOUT_FAULT: &str = "failure-without-fault";
/// The kind of a run on a real server whose read-back could not rule out a loss.
const UNVERIFIED: &str = "inconclusive";
/// Symptoms that several server bugs share. They are grouped by the bug as well.
const SHARED_SYMPTOMS: [&str; 3] = [
    cause::PUB_ACK_NEVER_SENT,
    cause::MESSAGES_NOT_STORED,
    PubAckAgreesWithTheStream::NAME,
];

/// The variants of a scenario.
pub(crate) struct NatsSpace {
    pub(super) scenario: Spec,
    pub(super) publisher: Option<Publisher>,
    pub(super) command: Option<ShellCommand>,
    pub(super) real_server: Option<RealServer>,
    /// The error of the first run in which the command used a feature that the model lacks. It voids the hunt.
    pub(crate) unmodelled: Arc<OnceLock<String>>,
    /// The command ignores `messages`, so shrinking must not change it.
    has_own_length: bool,
    /// The keys that the user set.
    fixed: Value,
    resolved: Config,
    synthetic: bool,
}

/// A scenario document. It passes the same validation as a file, so every finding can be replayed.
pub(crate) struct Case {
    document: Value,
    /// Resolved on first use, because shrinking proposes many more cases than it runs.
    resolved: OnceCell<Option<Config>>,
}

impl From<Value> for Case {
    fn from(document: Value) -> Self {
        Self {
            document,
            resolved: OnceCell::new(),
        }
    }
}

impl NatsSpace {
    pub(crate) fn new(
        scenario: &Spec,
        synthetic: bool,
        publisher: Option<Publisher>,
    ) -> Result<Self, Error> {
        Self::on_server(scenario, synthetic, publisher, None)
    }

    /// Like [`Self::new`], with `real_server` in place of the model if there is one.
    pub(crate) fn on_server(
        scenario: &Spec,
        synthetic: bool,
        publisher: Option<Publisher>,
        real_server: Option<RealServer>,
    ) -> Result<Self, Error> {
        let mut scenario = scenario.for_world(RunsIn::Sim)?;
        match &real_server {
            Some(server) => scenario = server.adapt(&scenario)?,
            None => scenario.check_simulatable(scenario.config.lane())?,
        }
        let file = scenario.file.clone();
        let refuse = |why: &str| Error::Refused(format!("{file}: {why}"));
        let mut fixed = scenario.document()?;
        for unused in ["/about", "/expect", "/live", "/warm_up"] {
            remove(&mut fixed, unused);
        }
        // Format 1 does not judge the client's results.
        fixed["format"] = 2.into();
        for group in items_mut(&mut fixed, "publishers").filter(|group| group["batches"] == 0) {
            group["batches"] = BOUNDED_BATCHES.into();
        }
        let resolved = scenario
            .resolve_variant(&fixed)
            .ok_or_else(|| refuse("hunt needs a scenario that is valid with format = 2"))?;
        let space = Self {
            scenario,
            publisher,
            command: None,
            real_server,
            unmodelled: Arc::default(),
            has_own_length: false,
            fixed,
            resolved,
            synthetic,
        };
        let sample = space.generate(0);
        let messages = space.size(&sample).messages;
        if messages > MAX_MESSAGES {
            return Err(refuse(&format!(
                "a run would send {messages} messages, and hunt allows {MAX_MESSAGES}; \
                 remove `messages` and `batches`, or pass --messages 2000"
            )));
        }
        space
            .check_setup()
            .map_err(|error| refuse(&error.to_string()))?;
        Ok(space)
    }

    /// Tests a program in place of the scenario's fast or atomic publishers.
    pub(crate) fn with_command(mut self, command: ShellCommand) -> Result<Self, Error> {
        let file = &self.scenario.file;
        let refuse = |why: &str| Error::Refused(format!("{file}: {why}"));
        let command = command.inspecting_build();
        let dry_run = DryRun::run(&command, self.real_server.as_ref(), file, &self.resolved)
            .map_err(|why| refuse(&why))?;
        dry_run.fix(&mut self.fixed);
        self.resolved = self.scenario.resolve_variant(&self.fixed).ok_or_else(|| {
            refuse("the scenario does not fit the flow, gap mode or batch length that the command uses")
        })?;
        self.has_own_length = dry_run.has_own_length();
        self.command = Some(command);
        Ok(self)
    }

    /// Searches for a run in which `server` shows the finding `id` of the model.
    pub(crate) fn confirm(
        trial: &confirmation::Trial,
        server: &RealServer,
        command: Option<&ShellCommand>,
        id: &str,
        stop: &AtomicBool,
    ) -> Confirmation<Reproduction> {
        let mut space = match Self::on_server(&trial.scenario, false, None, Some(server.clone())) {
            Ok(space) => space,
            Err(error) => return Confirmation::not_applicable(&error.to_string()),
        };
        space.command = command.cloned();
        let cause = id.split('/').next().unwrap_or_default();
        trial.search(server, |mut document| {
            if stop.load(Ordering::Relaxed) {
                return None;
            }
            if let Some(version) = space.fixed.pointer("/server/version") {
                document["server"]["version"] = version.clone();
            }
            let case = Case::from(document);
            let (problems, _) = space.run(space.resolve(&case)?);
            let mut problem = problems.into_iter().find(|problem| problem.id == cause)?;
            problem.id = format!("{id}-confirmed");
            reproduce::reproduce(&space, case.document, &problem, cause).ok()
        })
    }

    /// The names by which findings can be selected: kinds, causes, judges and the server's bugs.
    pub(crate) fn causes(&self) -> Vec<String> {
        let kinds = [
            "violation",
            "stall",
            "failed",
            "error",
            Problem::PANIC,
            UNVERIFIED,
        ];
        let fixed = kinds
            .into_iter()
            .chain([FAILURE_WITHOUT_FAULT, Warning::NOT_VERIFIED])
            .chain(cause::ALL.iter().map(|(id, _)| *id))
            .chain(Judges::NAMES);
        let server = self.resolved.server.clone().unwrap_or_default();
        let bugs = server.named_defects().into_iter().map(|(_, name)| name);
        fixed.map(str::to_owned).chain(bugs).collect()
    }

    /// Runs one message per group, so that an error in the setup is not reported as a finding.
    fn check_setup(&self) -> Result<(), SimError> {
        let mut trial = self.resolved.clone();
        trial.faults.clear();
        for group in &mut trial.publishers {
            (group.count, group.batches, group.messages) = (1, 1, 1);
        }
        self.check_with(&trial, None, self.real_server.as_ref())
            .map(drop)
    }

    fn check_with(
        &self,
        resolved: &Config,
        command: Option<&ShellCommand>,
        real_server: Option<&RealServer>,
    ) -> Result<(Vec<Problem>, Coverage), SimError> {
        let launcher = command.map(|command| command.program(&self.scenario.file, resolved));
        let program = launcher.as_ref().map(|program| program as &dyn Program);
        let servers = real_server.map(|server| server.launcher(&Cancel::default()));
        let (findings, coverage) = match (&servers, program) {
            (Some(servers), _) => check_on(resolved, servers, program),
            (None, Some(program)) => check_program(resolved, program),
            (None, None) => check(resolved, self.publisher.as_ref()),
        }?;
        let origins = launcher.map(Launcher::into_origins).unwrap_or_default();
        let mut labels = BTreeMap::new();
        let mut problems = problems(findings, coverage, |cause, batch| {
            let (command, origin) = (command?, origins.get(&batch?)?);
            if *origin != Origin::Unreported {
                return self.known_bug(command, origin, resolved, cause);
            }
            // This takes a simulation, whose result is the same for every batch.
            let label = labels.entry(cause);
            let label = label.or_insert_with(|| self.known_bug(command, origin, resolved, cause));
            label.clone()
        });
        if problems.is_empty()
            && let Some(why) = servers.and_then(|servers| servers.take_evidence().unverified)
        {
            problems.push(Problem::new(UNVERIFIED, Warning::NOT_VERIFIED, why));
        }
        Ok((problems, coverage))
    }

    /// The bug of the program's client package that explains `cause` in a batch.
    ///
    /// The judges behind these causes look only at a batch's frames and the results of its calls. So if the package
    /// returned all of those, the application cannot have produced the cause. If nobody reports calls, the profile of
    /// the linked package must show the cause in the same scenario.
    fn known_bug(
        &self,
        command: &ShellCommand,
        origin: &Origin,
        resolved: &Config,
        cause: &str,
    ) -> Option<KnownBug> {
        match origin {
            Origin::Application => None,
            Origin::Package(package) => Release::of(package)?.bug(cause),
            Origin::Unreported => {
                let release = Release::of(command.linked_client()?)?;
                let bug = release.bug(cause)?;
                let mut modelled = resolved.clone();
                for group in &mut modelled.publishers {
                    if group.client.is_fast_ingest() {
                        (group.profile, group.knobs) = (release.profile, None);
                    }
                }
                let (problems, _) = self.check_with(&modelled, None, None).ok()?;
                problems.iter().any(|it| it.id == cause).then_some(bug)
            }
        }
    }

    fn resolve<'a>(&self, case: &'a Case) -> Option<&'a Config> {
        case.resolved
            .get_or_init(|| {
                let resolved = self.scenario.resolve_variant(&case.document)?;
                let refusal = match self.real_server {
                    Some(_) => resolved.not_on_real_server(&case.document),
                    None => resolved.not_simulated(resolved.lane()),
                };
                refusal.is_none().then_some(resolved)
            })
            .as_ref()
    }

    /// Simulates a case. The problems are not yet attributed to server bugs.
    pub(super) fn run(&self, resolved: &Config) -> (Vec<Problem>, Coverage) {
        self.run_with(resolved, self.command.as_ref(), self.real_server.as_ref())
    }

    /// Like [`Self::run`], with another command and server, or none.
    pub(super) fn run_with(
        &self,
        resolved: &Config,
        command: Option<&ShellCommand>,
        real_server: Option<&RealServer>,
    ) -> (Vec<Problem>, Coverage) {
        match self.check_with(resolved, command, real_server) {
            Ok((mut problems, coverage)) => {
                if command.is_some() && coverage.timed_out_without_fault() && may_time_out(resolved)
                {
                    problems.retain(|problem| problem.id != FAILURE_WITHOUT_FAULT);
                }
                (problems, coverage)
            }
            Err(error) if Unmodelled::is_reported_by(&error.message) => {
                // A hunt on a real server runs the model only for comparison.
                if self.real_server.is_none() {
                    self.unmodelled.get_or_init(|| error.to_string());
                }
                (Vec::new(), Coverage::default())
            }
            Err(error) => (
                vec![Problem::from_message("error", &error.message)],
                Coverage::default(),
            ),
        }
    }

    /// Whether the model shows `cause` in this case.
    fn occurs_in_model(&self, resolved: &Config, cause: &str) -> bool {
        let (problems, _) = self.run_with(resolved, self.command.as_ref(), None);
        problems.iter().any(|problem| problem.id == cause)
    }

    /// A case of a real server, with the first seed at which the model shows `cause` too. Equal seeds give the two
    /// different placements and elections.
    pub(super) fn in_model(&self, resolved: &Config, cause: &str) -> Option<Config> {
        let with_seed = |offset| {
            let mut config = resolved.clone();
            config.seed = resolved.seed.wrapping_add(offset);
            config
        };
        let mut configs = (0..MODEL_SEEDS).map(with_seed);
        configs.find(|config| self.occurs_in_model(config, cause))
    }

    /// The bug of the model whose repair removes `cause`, found by bisection.
    pub(super) fn server_bug(&self, resolved: &Config, cause: &str) -> Option<String> {
        let trial = match self.real_server {
            Some(_) => self.in_model(resolved, cause)?,
            None => resolved.clone(),
        };
        let mut trial = trial.with_modelled_defaults();
        let server = trial.server.take()?;
        let bugs = server.named_defects();
        let mut occurs_without = |count: &usize| {
            let server = trial.server.insert(server.clone());
            for (bug, _) in &bugs[..*count] {
                server.defects.retain(|enabled| enabled != bug);
                server.repaired.push(*bug);
            }
            self.occurs_in_model(&trial, cause)
        };
        if bugs.is_empty() || occurs_without(&bugs.len()) {
            return None;
        }
        let counts: Vec<_> = (1..bugs.len()).collect();
        Some(bugs[counts.partition_point(occurs_without)].1.clone())
    }
}

impl Space for NatsSpace {
    type Case = Case;

    fn states(&self) -> &[&'static str] {
        Coverage::STATES
    }

    fn generate(&self, seed: u64) -> Case {
        let mut edits = generate::edits(&self.fixed, &self.resolved, seed, self.synthetic);
        edits.retain(|edit| self.publisher.is_none() || !edit.needs_core_client());
        if self.command.is_some() {
            edits.retain(|edit| edit.applies_to_programs() && !edit.needs_core_client());
            let mut groups = self.resolved.publishers.iter();
            let directed = if groups.any(|group| group.client.is_fast_ingest()) {
                generate::known_bug(&self.fixed, seed)
            } else {
                generate::atomic_failure(&self.fixed, &self.resolved, seed)
            };
            edits = directed.unwrap_or(edits);
        }
        if self.command.is_some() || self.publisher.is_some() {
            edits = generate::fault_free(&self.fixed, &self.resolved, seed).unwrap_or(edits);
        }
        let apply = |document: &Value, edits: &[generate::Edit]| {
            let mut document = document.clone();
            // TOML integers are signed.
            document["seed"] = (seed & (u64::MAX >> 1)).into();
            for edit in edits {
                edit.apply(&mut document);
            }
            Case::from(document)
        };
        let valid = |case: Case| self.resolve(&case).is_some().then_some(case);
        valid(apply(&self.fixed, &edits)).unwrap_or_else(|| {
            // Skip the edits that conflict with the user's settings.
            edits.chunks(1).fold(apply(&self.fixed, &[]), |case, edit| {
                valid(apply(&case.document, edit)).unwrap_or(case)
            })
        })
    }

    fn check(&self, case: &Case) -> Trial {
        let mut trial = Trial::default();
        let Some(resolved) = self.resolve(case) else {
            return trial;
        };
        let (problems, coverage) = self.run(resolved);
        coverage.reached().for_each(|state| trial.reach(state));
        for mut problem in problems {
            if SHARED_SYMPTOMS.contains(&problem.id.as_str())
                && let Some(bug) = self.server_bug(resolved, &problem.id)
            {
                problem.id = format!("{}/{bug}", problem.id);
            }
            trial.report(problem);
        }
        trial
    }

    fn simplify(&self, case: &Case) -> Vec<Case> {
        let keeps_length = |variant: &Value| {
            let mut groups = items(&variant["publishers"]).iter();
            groups.all(|group| group["messages"] == self.fixed["publishers"][0]["messages"])
        };
        simplify::variants(&case.document, &self.fixed)
            .into_iter()
            .filter(|variant| !self.has_own_length || keeps_length(variant))
            .map(Case::from)
            .collect()
    }

    fn perturb(&self, case: &Case) -> Vec<Case> {
        let latencies = [
            ("20us", "20us"),
            ("500us", "100us"),
            ("100us", "500us"),
            ("100us", "100us"),
        ];
        let copies = latencies
            .into_iter()
            .enumerate()
            .map(|(seed, (client, route))| {
                let mut document = case.document.clone();
                document["seed"] = seed.into();
                // Real publishers do not start in lockstep.
                for group in items_mut(&mut document, "publishers")
                    .filter(|group| group["stagger"].is_null())
                {
                    group["stagger"] = format!("{seed}ms").into();
                }
                for (key, latency) in [("latency", client), ("route_latency", route)] {
                    if self.fixed["network"][key].is_null() {
                        document["network"][key] = latency.into();
                    }
                }
                Case::from(document)
            });
        copies.collect()
    }

    fn is_slow(&self) -> bool {
        self.command.is_some() || self.real_server.is_some()
    }

    fn shrink_time(&self) -> Duration {
        match self.real_server {
            Some(_) => REAL_SERVER_SHRINK_TIME,
            None => SHRINK_TIME,
        }
    }

    fn size(&self, case: &Case) -> Size {
        let config = self.resolve(case).unwrap_or(&self.resolved);
        let messages = config.publishers.iter().map(|group| {
            (u64::from(group.count) * u64::from(group.messages))
                .saturating_mul(group.batches.max(1).into())
        });
        Size::new(
            config.faults.len() as u64,
            messages.fold(0, u64::saturating_add),
        )
    }

    fn reproduce(&self, case: &Case, problem: &Problem) -> Result<Reproduction, String> {
        let cause = problem.id.split('/').next().unwrap_or_default();
        let reproduction = reproduce::reproduce(self, case.document.clone(), problem, cause);
        let reproduction = reproduction.map_err(|error| error.to_string())?;
        Ok(match &self.command {
            Some(command) => reproduction.command(command.redacted()),
            None => reproduction,
        })
    }
}

/// One problem per cause and `label`. A violation outranks a stall of the same batch, which it usually causes.
fn problems(
    findings: Findings,
    coverage: Coverage,
    mut label: impl FnMut(&'static str, Option<BatchNumber>) -> Option<KnownBug>,
) -> Vec<Problem> {
    let Findings {
        violations, stalls, ..
    } = findings;
    let avoidable = stalls.into_iter().filter(|stall| {
        !stall.outage
            && violations
                .iter()
                .all(|found| found.batch != Some(stall.batch))
    });
    let mut problems = Vec::new();
    for found in &violations {
        let mut problem = Problem::new("violation", found.cause, &found.message);
        problem.known_bug = label(found.cause, found.batch);
        if found.cause == cause::PUBLISHER_PANICKED {
            problem.signature = Some(signature(&found.message));
        }
        problems.push(problem);
    }
    for stall in avoidable {
        let mut problem = Problem::new("stall", stall.cause, stall.explanation);
        problem.known_bug = label(stall.cause, Some(stall.batch));
        problems.push(problem);
    }
    if coverage.failed_without_fault() {
        let cause = "the batch failed in the client, although nothing was lost and the server reported no error";
        problems.push(Problem::new("failed", FAILURE_WITHOUT_FAULT, cause));
    }
    problems.sort_by(|a, b| (&a.id, &a.known_bug).cmp(&(&b.id, &b.known_bug)));
    problems.dedup_by(|a, b| a.id == b.id && a.known_bug == b.known_bug);
    problems
}

/// The first words of a crash's own message. Counts, times and generated IDs vary between runs, and are left out.
fn signature(message: &str) -> String {
    const WORDS: usize = 12;
    /// A NUID has 22 characters, and may lack digits.
    const LONGEST_WORD: usize = 20;
    let own = message.split_once(": ").map_or(message, |(_, own)| own);
    let words = own.split(|c: char| !c.is_alphanumeric());
    let words = words.filter(|word| {
        (1..=LONGEST_WORD).contains(&word.len()) && !word.contains(char::is_numeric)
    });
    words.take(WORDS).collect::<Vec<_>>().join(" ")
}
