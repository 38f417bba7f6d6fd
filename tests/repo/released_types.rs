//! An exhaustive pattern for every enum of 0.1.0, and for every struct whose fields are all public.
//!
//! If this file stops compiling, so do users' programs. Do not edit the lists: undo the change, or freeze the released
//! shape in `crates/compat`.

#![allow(deprecated, reason = "the released names are under test")]

use tidegate::*;

macro_rules! structs {
    ($($type:ty { $($field:tt)* })*) => {$(
        const _: () = {
            type Released = $type;
            let _ = |Released { $($field: _),* }: &Released| ();
        };
    )*};
}

macro_rules! enums {
    ($($type:ty { $($variant:ident $(($($field:tt)*))?)* })*) => {$(
        const _: () = {
            type Released = $type;
            let _ = |value: &Released| match *value {
                $(Released::$variant { $($($field: _),*)? } => (),)*
            };
        };
    )*};
}

structs! {
    batch::atomic::publisher::Settings { ack_first ack_every ack_timeout messages_max }
    batch::atomic::staging::Ended<()> { batch messages advisory }
    batch::atomic::staging::Rules { limits messages_max defects }
    batch::atomic::staging::StagingDefects { lenient_sequence eob_counts silent_level }
    batch::atomic::staging::Taken<()> { is_new next }
    batch::fast::flow::EvenShare { total }
    batch::fast::flow::Pressure { open ingest_permille backlog_permille }
    batch::fast::flow::ShareOfRoom { share room }
    batch::fast::ingest::BatchDefects { ack_before_store count_one_more ack_half_as_often ping_opens backward_silent
        rewinds gap_one_too_low ok_commit_strands uncounted_at_open idle_advisory refusals_do_not_count
        ping_after_end_counts no_first_ack }
    batch::fast::ingest::Rules { policy pressure no_ack defects }
    batch::fast::profile::Profile { gate_before_publish ping_while_opening ping_while_committing idle_ping
        errors_count_as_acks ping_interval_min any_ack_sets_flow ends_in_calls ignores_gate waits_for_ever }
    batch::fast::profile::Settings { flow outstanding_acks gap ack_timeout profile }
    batch::fast::publisher::End { outcome code acknowledged pub_ack }
    batch::limits::Limits { per_stream per_server elsewhere }
    batch::message::BatchHandle { 0 }
    batch::message::ConnectionId { 0 }
    batch::message::Membership { batch sequence given commit }
    batch::message::Payload { bytes digest }
    batch::message::Publish { subject reply control payload headers wire_bytes }
    batch::message::ReplyTo { connection tag }
    batch::message::StreamNumber { 0 }
    batch::message::SubjectId { 0 }
    client::BatchEnd { outcome code acknowledged detail }
    client::BatchSettings { batch publisher }
    client::Dial { servers introduction patience hear }
    conform::Address { host user password }
    conform::Difference { step expected got }
    conform::Failed { name step expected got }
    conform::Options { against server_version may_fetch notice recording pace interrupt }
    conform::Seen { replies advisories }
    conform::Skipped { name why }
    conform::Summary { cases passed failed skipped partial }
    conform::Wanted { replies advisories whole_quiet_time }
    conform::random::Found { name difference operations unsteady recording }
    conform::random::Random { seed operations replicas model }
    conform::random::Tally { cases operations skipped found }
    conform::vector::Case { name server_version replicas server_batch_limits initial_config required_api_level
        create_error steps raw }
    conform::vector::Outgoing { subject reply headers payload_bytes filler }
    conform::vector::Step { raw kind }
    conform::vector::VectorFile { file server_version replicas cases }
    event::BatchNumber { 0 }
    event::PublisherId { 0 }
    fault::Timed { fault publisher from until kind }
    judge::Findings { violations violations_left_out stalls excused }
    judge::Manner { ack_timeout errors_count_as_acks fast_ingest }
    judge::Stall { publisher batch at waited release }
    judge::Start { flow outstanding_acks gap manner }
    judge::Violation { judge clause at publisher batch message }
    judge::raft::CommitsNeverGoBack { }
    judge::raft::LeadersHaveWhatIsCommitted { }
    judge::raft::LeadsAfterItsFirstEntry { }
    judge::raft::ProposalsKeepTheirTerm { }
    judge::raft::RaftFindings { violations lost_to_power left_out }
    judge::raft::WhatIsCommittedStays { }
    live::Access { identity root_certificates client_certificate tls_first api_prefix }
    live::Finding { publisher batch sequence what }
    live::LiveOutcome { ended server_version servers published_until generator monitored notes failures read_back }
    live::Options { binary extra_config patience ports links stop }
    live::PublisherFailure { publisher group end }
    live::ReadBack { stored lost acknowledged_lost unacknowledged_stored lost_ranges loss_is_known duplicates
        out_of_order foreign evicted probes_are_known only_counted complete findings false_gaps unheard_gaps
        more_findings notes }
    live::RunOptions<'static> { seed read_back own_servers say }
    live::Server { path version source }
    live::Surroundings { named path cache }
    load::Identity { publisher batch sequence }
    load::Planned { batch sequence bytes subject last intended }
    measure::ApiCalls { asked answered refused unanswered }
    measure::ApiSeries { answered failed latency_ns }
    measure::BatchTotals { started endings }
    measure::Ceiling { messages_per_cpu_second share }
    measure::Distribution { count min mean p50 p90 p99 p999 max hdr_histogram_v2 }
    measure::DistributionError { }
    measure::Ending { outcome code batches }
    measure::FaultTimes { fault count at_ns servers last_ns over_ns }
    measure::FlowSeries { bucket_ns mean min max }
    measure::FoundWarmUp { steady load_changes_until_ns until_ns slice_ns slices }
    measure::Generator { publishing_ns cpu_ns core_share waited_for_core_ns messages_per_cpu_second wake_lag_ns
        late_starts ceiling client_bound }
    measure::Group { name publishers note }
    measure::GroupSummary { name publishers published acknowledged messages_per_second ack_latency_ns
        socket_latency_ns response_time_ns fairness note }
    measure::Heard { reported unacknowledged unclear }
    measure::LatencySeries { p50 p90 p99 max hdr_histogram_v2 }
    measure::LeaderChange { at_ns leader }
    measure::LostRange { publisher batch first last told }
    measure::LostRanges { ranges more }
    measure::Options { warm_up load_changes groups server_watched }
    measure::Series { bucket_ns end_ns published acknowledged acknowledged_bytes stored gaps missing errors pings
        in_flight_mean in_flight_max blocked_mean ack_latency_ns response_time_ns api }
    measure::ServerFigures { cpu_percent memory_bytes slow_consumers connections pending_bytes api_requests
        api_in_flight leads raft_lag }
    measure::ServerSeries { name monitor at_ns cpu_percent memory_bytes slow_consumers connections pending_bytes
        api_requests api_in_flight leads raft_lag }
    measure::Spent { publishing_ns cpu_ns waited_for_core_ns }
    measure::StallTime { total share waits }
    measure::Summary { duration_ns window totals throughput ack_latency_ns socket_latency_ns response_time_ns
        stall_time_ns gap_rate fairness groups flow series api_latency_ns api_calls faults leader_changes lost_ranges
        }
    measure::Throughput { messages_per_second bytes_per_second published_per_second }
    measure::Totals { offered published published_bytes acknowledged acknowledged_bytes unacknowledged stored lost
        lost_to_power under_way acknowledged_lost unacknowledged_stored out_of_order stored_again gaps missing refused
        duplicates errors pings stalls flow_acks pub_acks slow_consumers dropped batches }
    measure::Window { from_ns until_ns warm_up }
    modelled::Modelled { server beginning }
    modelled::NotModelled { key message }
    nats::BatchSequence { 0 }
    nats::StreamSequence { 0 }
    nats::ack::FlowAck { sequence messages }
    nats::ack::FlowError { sequence error }
    nats::ack::FlowErrorReply<'static> { sequence error }
    nats::ack::Gap { expected received }
    nats::ack::PubAck { sequence count duplicate }
    nats::ack::PubAckNames<'static> { stream domain batch }
    nats::ack::PubAckReply<'static> { ack stream domain batch }
    nats::error_code::ApiError { code detail }
    nats::header::HeaderBlock { status headers }
    nats::header::Status { code description }
    nats::reply::FastReply<'static> { prefix batch_id flow gap sequence operation }
    nats::wire::Limits { control_line_bytes info_line_bytes payload_bytes }
    nats::wire::Message { subject subscription reply header payload }
    nats::wire::Publish { subject reply header payload }
    net::limit::Limit { from until bits_per_second }
    net::outbound::Patience { max_pending write_deadline }
    raft::LogIndex { 0 }
    raft::NodeId { 0 }
    raft::Range { least most }
    raft::Settings { members election campaign transfer_delay campaign_retry heartbeat lost_quorum healthy batch_bytes
        batch_entries overrun resume catchup_bytes catchup_stall sync_always defects }
    raft::Term { 0 }
    raft::log::Load { append_entries proposals bytes }
    raft::log::Snapshot<()> { last state }
    raft::message::Append<()> { leader_term previous commit record channel }
    raft::message::CatchupId { 0 }
    raft::message::Position { index term }
    raft::message::Record<()> { term commit content bytes digest }
    raft::message::SnapshotSent<()> { leader_term last state catchup }
    raft::node::Lag { queued uncommitted unapplied }
    raft::seam::Write { records record_bytes proposals proposal_bytes files file_bytes }
    report::Candidate { summary finding rows notes }
    report::Comparison { format tool_version confidence tolerance baseline candidates }
    report::Cost { wall_ns messages_per_wall_second simulated_seconds_per_wall_second peak_rss_bytes }
    report::Judgement { verdict unmet }
    report::Row { metric baseline candidate change interval basis hedges_g chance_faster finding judged }
    report::Rules { confidence tolerance judged }
    report::RunRecord { world lane file seed trace_hash partial unfinished summary violations stalls cost generator
        servers objections settings notes replay }
    report::RunResult { format tool_version world lane file seed config_hash trace_hash verdict expected unmet partial
        notes replay violations stalls duration_ns window totals throughput ack_latency_ns socket_latency_ns
        response_time_ns stall_time_ns gap_rate fairness groups flow series api_latency_ns api_calls leader_changes
        faults lost_ranges cost generator servers config }
    report::RunSet { format tool_version runs summary }
    report::SetSummary { runs wanted expected unexpected partial pass violation stall failed published acknowledged
        lost ack_latency_ns response_time_ns wall_ns replay }
    report::Side { name runs }
    report::SideSummary { name world runs unexpected }
    report::Stall { publisher batch at_ns release }
    report::Violation { judge clause at_ns publisher batch message }
    scenario::DiskSettings { write_latency bytes_per_second sync sync_interval sync_latency file_latency }
    scenario::Expect { verdict stored lost gaps gaps_min gaps_max stalls pings_min pings_max api_latency errors judges
        }
    scenario::Fault { action place frame publisher nth count delay bandwidth from until down_for role server peer way
        }
    scenario::HeaderRule { from to name value }
    scenario::InputError { file line key message }
    scenario::LiveSettings { allow_leader_changes allow_destructive connections driver monitor monitor_every }
    scenario::NetworkSettings { latency jitter bandwidth window route_latency route_bandwidth reconnect }
    scenario::Pause { after span }
    scenario::Probe { operation every start stop timeout }
    scenario::Publishers { name count client flow outstanding_acks in_flight gap ack_timeout gate profile idle_ping
        errors_count_as_acks publish_cost messages batches commit payload subject subjects subject_choice
        outside_stream arrival rate_per_second rates burst burst_rate_per_second timestamps moments start stagger stop
        stop_stagger on_for off_for pauses message_ids headers }
    scenario::RaftSettings { election_timeout_min election_timeout_max campaign_timeout_min campaign_timeout_max
        transfer_delay heartbeat lost_quorum batch_bytes batch_entries overrun overrun_resume catchup_bytes
        catchup_stall propose_cost propose_kibibyte_cost apply_cost snapshot_entries snapshot_bytes }
    scenario::RateChange { at per_second ramp }
    scenario::ServerSettings { version flow_total flow_policy batch_idle_timeout batches_per_stream batches_per_server
        atomic_batch_messages ingest_messages ingest_bytes message_cost kibibyte_cost api_cost api_workers api_queue
        max_pending write_deadline defects repaired }
    scenario::Settings { format about seed time_limit warm_up stream publishers probes server disk network raft live
        faults expect }
    scenario::SizeRange { min max }
    scenario::SizeSpread { median p99 min max }
    scenario::StreamSettings { name count subjects storage persist_mode replicas discard max_messages max_bytes
        max_message_size max_messages_per_subject discard_new_per_subject duplicate_window allow_batched allow_atomic
        no_ack }
    scenario::Subjects { names }
    scenario::TimestampsFile { file unit origin share repeat_every digest }
    scenario::WeightedSize { size weight }
    seed::Seed { 0 }
    serve::Frames { flow_acks gaps flow_errors pub_acks refusals }
    serve::Tally { connections turned_away publishers cut_off slow_consumers api_calls plain_stored atomic_stored
        atomic_committed atomic_failed batches batches_idle stored duplicates rejected overflowed unheard lost ends
        pings sent faults }
    server::ClusterModel { servers home latency bits_per_second propose_cost propose_kibibyte_cost apply_cost
        snapshot_entries snapshot_bytes raft }
    server::ServerModel { version flow_total flow_room batch_idle_timeout batches_per_stream batches_per_server
        atomic_batches_per_stream atomic_batches_per_server atomic_batch_messages ingest_messages ingest_bytes
        message_cost kibibyte_cost api_cost api_workers api_queue patience disk cluster defects }
    server::api::AccountInfo { memory_bytes storage_bytes streams api_level }
    server::api::ApiFailure { status number description }
    server::api::ClusterInfo { leader followers }
    server::api::FollowerInfo { server is_offline is_current lag heard_at }
    server::api::InfoDetails { subjects_filter offset deleted }
    server::api::Listed { total offset limit }
    server::api::Page { subject offset }
    server::api::Purge { filter sequence keep }
    server::api::StoredMessage { stream subject sequence headers payload at }
    server::api::StreamInfo { config created messages bytes first first_at last last_at deleted deleted_sequences
        subjects subject_counts cluster at }
    server::api_json::Edge<'static> { start_unix_nanos calls payload }
    server::api_json::Misread { call stream failure }
    server::disturb::Routes { peer inward outward }
    server::front::Options { server_id host port start_unix_nanos max_payload_bytes control_line_bytes ping_interval
        pings_unanswered_max socket_bytes subscriptions_max subscription_bytes_max subjects_max contents_bytes_max
        blank_contents digest }
    sim::Outside<'static> { stop progress observer }
    sim::SimError { key message }
    sim::SimOutcome { seen end partial unfinished steps }
    sim::determinism::Difference { event here there }
    sim::substrate::LinkSettings { latency jitter bits_per_second window_bytes }
    sim::substrate::Links { default between }
    stream::Surroundings<'static> { now dated subjects version limits staging atomic_defects policy ingest_permille
        defects store_twice plain_size_late last_id_leaks undated_ids replica_defects }
    stream::atomic::AtomicDefects { shifts_last eob_store_refused }
    stream::config::StreamConfig { name subjects retention max_consumers max_msgs max_bytes max_age
        max_msgs_per_subject max_msg_size discard discard_new_per_subject storage num_replicas no_ack duplicate_window
        mirror sealed deny_delete deny_purge allow_rollup_hdrs allow_direct allow_msg_ttl allow_atomic allow_batched
        persist_mode metadata other }
    stream::log::Origin { batch subject subject_bytes }
    stream::log::Record { batch subject sequence payload }
    stream::note::ReplicaDefects { ends_are_untold passed_over_is_untold late_commits_are_silent forgets_batches
        keeps_ids_in_flight }
    stream::proposal::Note { batch flow gap sequence is_over }
    stream::proposal::Proposed { publish at }
    units::BitRate { 0 }
    units::Bytes { 0 }
    units::Span { 0 }
    watch::Seen { trace_hash findings summary }
}

enums! {
    batch::atomic::publisher::Action { Publish(commit sequence wants_reply) Ready Full Blocked Unblocked Ended(0) }
    batch::atomic::publisher::AtomicReply { Empty PubAck(0) Refused(0) Status(0) }
    batch::atomic::publisher::Input { Offer Commit CommitEob Reply(0 1) PublishFailed }
    batch::atomic::staging::Next<()> { Staged Commit(0) Refused(0 1) }
    batch::fast::flow::Policy { EvenShare(0) ShareOfRoom(0) }
    batch::fast::flow::Room { IngestQueue RaftBacklog Both }
    batch::fast::ingest::Answer { Ack(0) Gap(0) Error(0) PubAck(0) Refused(0) }
    batch::fast::ingest::Next { Check Done Forget }
    batch::fast::publisher::Action { Publish(operation sequence) Ready Blocked Unblocked Ended(0) }
    batch::fast::publisher::ControlFrame { Ack(0) Gap(0) Error(sequence code) PubAck(0) Refused(0) Status(0) }
    batch::fast::publisher::Input { Offer Commit CommitEob Reply(0) PublishFailed(0) }
    batch::fast::publisher::Outcome { Committed EndedByServer Refused TimedOut NoResponders Abandoned Interrupted
        ClientError }
    batch::message::AbandonReason { Timeout Large Incomplete Unsupported }
    batch::message::AtomicCommit { No Store Eob Unknown }
    batch::message::AtomicFact { Opened(batch) Stored(batch sequence stream stream_sequence payload)
        Dropped(batch sequence payload) Forgotten(batch committed) }
    batch::message::AtomicSequence { Number NoNumber Missing }
    batch::message::Control { Plain BadPattern BadBatchId Fast(batch flow gap sequence operation) BadAtomicId
        Atomic(batch sequence given commit) }
    batch::message::Fact { BatchOpened(batch open flow) BatchForgotten(batch idle)
        Stored(batch sequence stream stream_sequence payload) Deduplicated(batch sequence payload)
        Rejected(batch operation sequence payload code) Overflowed(batch operation sequence)
        Unheard(batch operation sequence) LostInside(batch operation sequence loss) Rewound(last lost)
        Abandoned(batch stream reason) ApiDropped(server requests) Leader(0) Atomic(0) }
    batch::message::Loss { NoLeader ServerDown RouteDown }
    batch::message::Reply { Ack(0) Gap(0) Error(0) Empty PubAck(0 1) Refused(0) NoResponders(0) TooManyRequests }
    cli::Failure { Unexpected(0) Usage(0) Input(0) Surroundings(0) Signal(number left) }
    client::Next { Offer(0 1) Commit(0 1) CommitEob Abandon Wait(0) }
    client::Notice<'static> { Up Lost Complaint(0) }
    conform::Against { Model Served Local Server(0) }
    conform::Opened { Created(required_api_level) Refused(0) }
    conform::Outcome { Passed Failed(0) Skipped(0) }
    conform::Pace { Quiet Fenced }
    conform::Stop { Unsupported(0) Surroundings(0) Signal(0) }
    conform::vector::Answer { Ok Error(0) }
    conform::vector::Kind { FastIngest AtomicBatch DirectGet Other }
    conform::vector::StepKind { Publish(0) Expect(replies advisories) Wait(0) Update(keys reply)
        Api(subject body reply) DirectGet(subject body) Stored(0) }
    event::ApiOperation { Create Update Delete Purge Info MessageGet MessageDelete PurgeOther Publish }
    event::DropCause { IngestQueue Fault Cut NoResponders NoLeader ServerDown RouteDown SlowConsumer }
    event::Event { BatchStarted(publisher batch flow outstanding_acks gap)
        Published(batch operation bytes sequence intended) Blocked(batch) Unblocked(batch)
        AckSeen(batch flow sequence) AckArrived(batch flow sequence arrived) GapSeen(batch expected received)
        ErrorSeen(batch code sequence) PubAckSeen(batch duplicate count sequence) RefusalSeen(batch code)
        MessageAckSeen(batch duplicate sequence stream_sequence) BatchEnded(batch outcome code acknowledged)
        Withheld(publisher messages) PublisherDone(publisher) BatchOpened(batch open flow) BatchForgotten(batch idle)
        Stored(batch bytes digest sequence stream_sequence) Deduplicated(batch sequence) Rejected(batch code sequence)
        Dropped(batch cause operation sequence) ControlReceived(batch operation sequence) AckSent(batch flow sequence)
        GapSent(batch expected received) ErrorSent(batch code sequence) PubAckSent(batch duplicate count sequence)
        RefusalSent(batch code) AtRest(batch) Fault(fault server) Healed(fault) LeaderChanged(leader)
        StreamRewound(last lost) Raft(replica event) ApiAnswered(probe operation code latency)
        ApiAsked(probe operation late) ApiUnanswered(probe operation waited) ApiDropped(server requests)
        SlowConsumer(client limit) }
    fault::Fate { Pass LostAtOutput(0) LostOnRoute(0) Late(0 1) Twice(0 1) }
    fault::TimedKind { Cut Hold Slow(0) Limit(0) StepDown Rolling(0) Server(0 1 2) }
    fault::Turn { Befall(0 1 2) Wait(0) Over }
    fault::Whom { Leader Follower Number(0) }
    judge::raft::RaftEvent { Voted(term candidate) Elected(term) Led(term) Stored(index term checked_in content)
        Truncated(last) SnapshotStored(last) Recovered(last may_lose) Committed(index) Applied(index prefix)
        AskedForCatchup Overrun TookWhileBehind Paused Resumed }
    live::Ended { Complete TimeLimit Signal(0) }
    live::Identity { Addresses User(name password) Token(0) Nkey(0) Credentials(0) }
    live::LiveError { Scenario(file message) Unreachable(servers reason) Protocol(server reason)
        NotLetIn(server reason) Credentials(servers reason) OldServer(server version) JetStreamOff(server reason)
        Permission(0) NoBatches(stream) OtherStream(stream difference key) Remains(streams reason)
        RefusedStream(stream reason) Api(call code description) NoAnswer(server call seconds) LocalServer(reason log)
        ServerDied(how log) Stopped Version(0) NoServer(0) System(what reason) }
    live::NoAnswers { Http(0) Nonsense }
    live::Source { Environment Path Cache Pip Go }
    load::Ask { Info MessageGet(0) MessageDelete(0) Purge PurgeOther Update(0) Publish }
    load::Carrier { Nats(0 1) Cable(0) }
    load::ClientCode { Core JetstreamExtra Publish JetStream(in_flight) Atomic ExtraAtomic }
    load::ProbeAction { Send(0 1) Tell(0) }
    load::ProbeInput { Answered(number code sequence) Stop }
    load::Step { Wait(0) Offer(0) End Done }
    measure::BatchOutcome { Committed EndedByServer Refused TimedOut NoResponders Abandoned Interrupted ClientError }
    measure::Came { First Late Again }
    measure::Told { Missing Nothing Acknowledged Unclear }
    nats::GapMode { Ok Fail }
    nats::Operation { Start Append Commit CommitEob Ping }
    nats::ack::ReplyError { Empty NotAnObject Malformed(0) UnknownType(0) Missing(0) Field(field expected) }
    nats::ack::ReportedError<'static> { Known(0) Unknown(number status description) }
    nats::ack::ServerReply<'static> { Ack(0) Gap(0) Error(0) PubAck(0) Refused(0) }
    nats::error_code::Detail { None Number(0) Text(0) }
    nats::error_code::ErrorCode { AccountLimits SystemUnavailable ClusterRequired
        InsufficientResources InvalidJson NoMessageFound SequenceNotFound AsyncPersistAtomic InvalidConfiguration
        MessageTooBig StreamNameInUse StreamNotFound ExpectedStream SubjectsOverlap WrongLastMessageId
        WrongLastSequence StoreFailed HeaderTooBig Sealed RollupFailed DuplicateInProcess WrongLastSequenceConstant
        InvalidTtl TtlDisabled TooManyRequests CounterDisabled CounterInvalid AtomicDisabled AtomicSequenceMissing
        AtomicIncomplete AtomicHeader AtomicId RequiredApiLevel SchedulesDisabled ExpectedSubjectMissing MirrorAtomic
        AtomicTooLarge AtomicCommit AtomicDuplicate BatchDisabled BatchPattern BatchId BatchUnknown MirrorBatch
        AtomicInFlight BatchInFlight SchedulerInvalid SourceHeader }
    nats::header::HeaderError { Version Status(0) LineEnd(line) AfterEnd(bytes) NoColon(line text) NoName(line)
        NotText(byte) Name(0) Value(name value) }
    nats::reply::BadPattern { TooFewTokens Operation Sequence OperationSequence GapMode }
    nats::reply::Parsed<'static> { NotFast BadPattern(0) BadBatchId Fast(0) }
    nats::reply::ReplyPrefixError { Prefix(0) BatchId BatchIdBytes(0) Flow }
    nats::reply::Sequences { Checked Wrapping }
    nats::subject::OfServer { Everything JetStream System }
    nats::subject::SubjectError { Empty EmptyToken(position) WhiteSpace(position) Wildcard(position)
        AfterRest(position) }
    nats::version::ServerVersion { V2_14_0 V2_14_1 V2_14_2 V2_14_3 V2_14_4 V2_14_5 V2_14_6 V2_15_0 V2_15_1 }
    nats::wire::ClientFrame { Connect(0) Ping Pong Publish(0) Subscribe(subject queue subscription)
        Unsubscribe(subscription after) }
    nats::wire::ServerFrame { Info(0) Message(0) Ping Pong Ok Error(0) }
    nats::wire::WireError { UnknownVerb LineTooLong(limit) ArgumentCount(verb) BadSize(verb) HeaderAboveTotal
        PayloadTooLarge(bytes limit) PayloadEnd NotText }
    net::outbound::Exceeded { MaxPending WriteDeadline }
    raft::Action<(), ()> { Broadcast(0) Send(to message) Write(0) Draw(0) Apply(index record) Restore(index state)
        Lead(term) SteppedDown(term drained) Refused(0) Fact(0) }
    raft::Fact<()> { Voted(term candidate) Elected(term) Stored(at record) Truncated(last) SnapshotStored(last)
        Recovered(last) AskedForCatchup Overrun TookWhileBehind Paused Resumed }
    raft::Input<(), ()> { Propose(term entry) ProposeAll(term entries) Received(from message) Written Synced Drawn(0)
        Processed(processed applied) SnapshotTaken(index state force) StepDown(preferred chance) Campaign Restarted(0)
        }
    raft::Message<(), ()> { Append(0) Snapshot(0) Response(0) VoteRequest(term last) VoteResponse(term granted empty)
        }
    raft::RaftDefect { CommitsPreviousTerm LeaderBeforeNoop RepeatVoteSameTerm CommitRegression
        ParallelCatchupTruncates NoOverrunStepdown OverrunKeepsCatchup StaleTermProposal CatchupQueueDeleted
        SmallBatches512 }
    raft::Restart { AfterKill AfterPowerLoss }
    raft::message::Channel { New Catchup(0) }
    raft::message::Content<()> { Proposed(0) NewTerm Transfer(0) }
    raft::message::Response { Success(0) Behind(0 1) Refused(0) }
    raft::seam::Refusal { NotLeader Overrun }
    report::Basis { Runs Slices Nothing }
    report::Cut { TimeLimit Interrupted }
    report::Finding { Better Same Unclear Worse }
    report::Metric { Throughput AckP50 AckP90 AckP99 AckP999 ResponseP50 ResponseP99 ResponseP999 StallShare GapRate }
    report::ResultFile { Run(0) Set(0) }
    report::RunLane { Event Wire WireTurmoil }
    report::Verdict { Pass Violation Stall Failed }
    report::World { Sim Live }
    report::chart::ChartError { Draw(name why) Write(0) }
    scenario::Arrival { Closed Constant Poisson Replay }
    scenario::Auto { Auto }
    scenario::BugOf { Server(0) Raft(0) Publisher Simulator }
    scenario::ClientKind { Core JetstreamExtra Publish JetstreamSync JetstreamAsync Atomic JetstreamExtraAtomic }
    scenario::Commit { Eob Message None }
    scenario::Defect { AckBeforeStore PubAckCountsOneMore StoreTwice AckHalfAsOften Ping1CreatesBatch BackwardSilent
        PlainSizeLate GapOkCommitErrStrands GapOkBackwardRewinds GapLastSeqOffByOne FlowInitOffByOne
        TimeoutAdvisoryFast AtomicSeqLenient FastSeqWraps AtomicEobMaxSize UnsupportedAdvisoryMissing
        R1FailedAtomicShiftsLast AtomicEobStoreRefused InterestIdsUndated ErrWindowStall LastMsgIdLeakR1 GhostBatch
        TailDupFalseGap CommitLostPuback PingAfterEobOvercount NoAckNoStartAck RefusedProposeSilent
        DeposedLeaderSpeaks NoCleanLeaderChange DedupCleanupRace CommitsPreviousTerm LeaderBeforeNoop
        RepeatVoteSameTerm CommitRegression ParallelCatchupTruncates NoOverrunStepdown OverrunKeepsCatchup
        StaleTermProposal CatchupQueueDeleted SmallBatches512 PublisherIgnoresGate PublisherWaitsForEver UnseededDraw
        HashOrder }
    scenario::Discard { Old New }
    scenario::Driver { Own AsyncNats }
    scenario::FaultAction { Drop Delay Duplicate Cut Hold Slow Limit StepDown Kill Restart RollingRestart PowerLoss
        Freeze CutRoutes HoldRoutes SlowRoutes LimitRoutes SlowDisk HoldDisk }
    scenario::FaultPlace { Output Route }
    scenario::FlowPolicy { EvenShare IngestQueue RaftBacklog Both }
    scenario::FrameKind { Message Eob Ping FlowAck Gap FlowError PubAck }
    scenario::GapWord { Ok Fail }
    scenario::Gate { AfterPublish BeforePublish }
    scenario::Lane { Event Wire(0) }
    scenario::LiveServers { Own(0) Given }
    scenario::MomentOrigin { Start First }
    scenario::MomentShare { Copy Deal }
    scenario::MomentUnit { S Ms Us Ns }
    scenario::MomentsError { File(0) Line(0 1) }
    scenario::PayloadSize { Fixed(0) Range(0) Spread(0) Weighted(0) }
    scenario::PersistMode { Default Async }
    scenario::ProbeOperation { Info MessageGet MessageDelete Purge PurgeOther Update Publish }
    scenario::ProfileWord { Adr JetstreamExtra }
    scenario::RouteWay { Both In Out }
    scenario::RunsIn { Sim Live }
    scenario::ServerRole { Leader Follower }
    scenario::Storage { File Memory }
    scenario::SubjectChoice { InTurn Random Zipf }
    scenario::Substrate { Event Turmoil }
    scenario::SyncPolicy { Never Always }
    scenario::Timestamps { File(0) Read(0) }
    scenario::WarmUp { Found(0) Known(0) }
    server::Action { Send(to reply) Lost(to reply loss) ApiReply(to call answer) Choose Draw(0) Fact(0)
        Raft(replica event) }
    server::Home { First InTurn }
    server::Input { Publish(0 1) Chosen(0) Drawn(0) Api(to request) }
    server::ServerDefect { AckBeforeStore PubAckCountsOneMore StoreTwice AckHalfAsOften Ping1CreatesBatch
        BackwardSilent PlainSizeLate GapOkCommitErrStrands GapOkBackwardRewinds GapLastSeqOffByOne FlowInitOffByOne
        TimeoutAdvisoryFast AtomicSeqLenient FastSeqWraps AtomicEobMaxSize UnsupportedAdvisoryMissing
        R1FailedAtomicShiftsLast AtomicEobStoreRefused InterestIdsUndated ErrWindowStall LastMsgIdLeakR1 GhostBatch
        TailDupFalseGap CommitLostPuback PingAfterEobOvercount NoAckNoStartAck RefusedProposeSilent
        DeposedLeaderSpeaks NoCleanLeaderChange DedupCleanupRace }
    server::Source { Ingest Out }
    server::api::ApiAnswer { Account(0) Names(0 1) List(0 1) Stream(0) Existing(0) Done Purged(0) Message(0)
        NoConsumers }
    server::api::ApiCall { Account Names List Create Update Delete Info Purge MessageGet MessageDelete StepDown
        PeerRemove Snapshot Restore ConsumerCreate ConsumerDelete ConsumerInfo ConsumerNames ConsumerList }
    server::api::ApiRequest { Account Names(0) List(0) Create(0) Update(0) Delete(stream) Info(stream details)
        Purge(stream purge) MessageGet(stream which) MessageDelete(stream sequence) StepDown(stream)
        Other(stream call) }
    server::api::Which { At(0) Last(0) Next(0 1) }
    server::disturb::Disturbance { Kill Shutdown PowerLoss Start Freeze(0) SlowDisk(0) QuickenDisk(0) HoldDisk(0)
        CutRoutes(0) MendRoutes(0) HoldRoutes(0 1) SlowRoutes(0 1) QuickenRoutes(0 1) LimitRoutes(0 1 2) }
    server::front::CloseReason { Protocol MaximumPayload SlowConsumer(0) Stale }
    server::front::FrontAction { Ready(0) Close(0 1) Publish(0) Api(to request) }
    sim::Progress { Going Done Over }
    sim::queue::Next<()> { Item(0 1) Wake(0) }
    sim::substrate::Progress { Going Reached(0) Idle Panicked(0) }
    stream::Effect { Answer(0 1) Fact(0) }
    stream::config::Discard { Old New }
    stream::config::PersistMode { Default Async }
    stream::config::Retention { Limits Interest Workqueue }
    stream::config::Storage { File Memory }
    stream::proposal::Called { Purged(0) Deleted }
    stream::proposal::Proposal { Message(0) OfBatch(message is_last) Purge(0) Delete(0) Note(0) }
}
