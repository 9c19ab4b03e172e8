//! Every limit of this crate, with its unit and its reason.

/// Milliseconds between two rounds of the housekeeper.
pub const HOUSEKEEPING_TICK_MS: u64 = 1_000;
/// Milliseconds between two checks whether a report about rate limits is due before the next round: a flood of twenty times
/// its limit spends two seconds of it meanwhile.
pub const EARLY_REPORT_MS: u64 = 100;
/// Bytes for the filters of journal frames while exports wait unread. Searches by value then read more frames.
pub const OVERLOADED_FILTER_BYTES: usize = 2 << 20;
/// Milliseconds between two rounds of the sweeper: each checks every block.
pub const SWEEP_MS: u64 = 5_000;
/// Nanoseconds between two records of the time on disk: ten minutes, which is little beside the day that makes a leap.
pub const CLOCK_RECORD_NANOS: u64 = 600_000_000_000;
/// Nanoseconds of running after which a node believes a clock that has leapt: a day, in which an operator sees the alert.
pub const CLOCK_DOUBT_NANOS: u64 = 86_400_000_000_000;
/// Use of the credit pool, in percent, from which traces are decided early.
pub const PRESSURE_EARLY_PERCENT: u64 = 80;
/// Use of the credit pool, in percent, from which the sampling of healthy traces is tightened.
pub const PRESSURE_TIGHTEN_PERCENT: u64 = 90;
/// Use of the credit pool, in percent, below which these measures end (hysteresis).
pub const PRESSURE_RELEASE_PERCENT: u64 = 75;
/// Least bytes of the disk that are reserved for verdicts, pages and deletes; spans are refused instead of using them.
pub const DISK_RESERVE_BYTES: u64 = 2 << 30;
/// Least part of the disk, in percent, that is reserved in the same way.
pub const DISK_RESERVE_PERCENT: u64 = 5;
/// Milliseconds for which a shard map counts as the newest after a majority confirmed it. Shorter than
/// [`DOWN_AFTER_MS`](spandrel_cluster::limits::DOWN_AFTER_MS), so that a disconnected node notices before the others
/// continue without it.
pub const CONTACT_MS: u64 = 300;
/// Longest wait for this confirmation in milliseconds, unless a query adds some of its own time. After that the query uses
/// the old map, and its result says so.
pub const CONTACT_WAIT_MS: u64 = 500;
/// Milliseconds between two checks of the cluster by the controller: about a quarter of the silence that it must
/// detect.
pub const CONTROLLER_TICK_MS: u64 = 200;
/// Milliseconds before a node that was marked down registers again: by then the leader has heard it, or will mark it
/// down again only after [`DOWN_AFTER_MS`](spandrel_cluster::limits::DOWN_AFTER_MS).
pub const REGISTER_RETRY_MS: u64 = 1_000;
/// Milliseconds between two start ids of a running node: the cluster recognises an image of its directory that is
/// older. Each id costs a command and two small files.
pub const START_ID_MS: u64 = 60_000;
/// Most concurrent Raft requests, and most concurrent membership requests: a few per peer. Further ones are refused,
/// and the sender tries again.
pub const MAX_PEER_CALLS: usize = 256;
/// Longest reason of a refusal between nodes, in bytes.
pub const MAX_REASON_BYTES: usize = 1_024;
/// Longest program version in bytes.
pub const MAX_VERSION_BYTES: usize = 64;
/// Seconds for which a join token is valid: a day's work on a cluster.
pub const JOIN_TOKEN_SECONDS: u64 = 86_400;
/// Deadline of a request to join in milliseconds: the member forwards it to the leader, which may just be elected
/// ([`PROPOSE_DEADLINE_MS`](spandrel_raft::limits::PROPOSE_DEADLINE_MS)).
pub const JOIN_CALL_MS: u64 = 7_000;
/// Milliseconds after which a joining node gives up: several rounds over all addresses.
pub const JOIN_DEADLINE_MS: u64 = 30_000;
/// Milliseconds between two rounds over the addresses.
pub const JOIN_PAUSE_MS: u64 = 500;
/// Milliseconds for which a node asks again if its keys are refused: a member may not know a new join token yet.
pub const JOIN_KEY_GRACE_MS: u64 = 2_000;
/// Milliseconds that a member has to apply a change of the link secret: longer than an election.
pub const ROTATION_WAIT_MS: u64 = 4_000;
/// Milliseconds after which the leader ends a replacement of the link secret: longer than the command takes.
pub const ROTATION_RETRY_MS: u64 = 10_000;
/// Deadline in milliseconds for asking a member whether a used directory belongs to its cluster; without a response the
/// node starts.
pub const REJOIN_CALL_MS: u64 = 2_000;
/// Milliseconds between two log lines while a node waits for its cluster.
pub const WAITING_LOG_MS: u64 = 5_000;
/// Deadline in milliseconds for another node's description of itself, while a user waits for the table.
pub const DESCRIBE_MS: u64 = 500;
/// Milliseconds without a tick after which the controller knows that it was paused: two ticks are late, and it is still
/// less than the silence after which a node is marked down.
pub const STALL_MS: u64 = 500;
/// Longest time in milliseconds that a stopping node waits until other nodes lead its shards: some commits of the
/// settings and ticks of the controller.
pub const STEP_DOWN_MS: u64 = 5_000;
/// Longest time in milliseconds that a stopping node waits until all shards have a second in-sync replica: some rounds
/// of resyncs, and little of the time that a service manager allows for a stop.
pub const SECOND_REPLICA_MS: u64 = 5_000;
/// Deadline in milliseconds for asking whether a node runs, while a process that may be its clone waits for
/// [`REJOIN_CALL_MS`]. The session with a dead node ends sooner.
pub const RUNNING_CALL_MS: u64 = 1_500;
/// Longest time in milliseconds that a starting node waits to learn which records it lacks. Other replicas may still be
/// opening their journals; dead ones are marked down much sooner.
pub const COMPARE_JOURNALS_MS: u64 = 30_000;
/// Milliseconds between two such questions: short, because the node's shards wait.
pub const COMPARE_RETRY_MS: u64 = 50;
/// Percentage of this node's entries that each round of the housekeeper decides early while a follower is short of
/// memory, whose excess is not known here.
pub const FOLLOWER_RELIEF_PERCENT: u64 = 10;
/// Rounds of the housekeeper over which the effect of early decisions is averaged: they come in waves.
pub const CREDIT_NEED_ROUNDS: u64 = 8;
/// Percent that an advised size adds to the measured need, so that it still does when traffic varies.
pub const NEED_MARGIN_PERCENT: u64 = 20;
/// Bytes that are set aside for each further open segment of the search index, whose readers take tens of KiB.
pub const OPEN_SEGMENT_BYTES: usize = 128 << 10;
/// Most open segments with any memory: each is a mapping, of which Linux allows a process 65,530 by default.
pub const MOST_OPEN_SEGMENTS: usize = 16_384;
/// Least number of slices in a journal at its size limit.
pub const JOURNAL_SLICES: u64 = 8;
/// Most access tokens: a few for each of 10,000 tenants.
pub const MAX_ACCESS_TOKENS: usize = 32_768;
/// Longest name of an access token in characters: a column of a table.
pub const MAX_TOKEN_NAME_CHARS: usize = 64;
/// Most remembered senders of requests without a token: more than an operator reads.
pub const MAX_STRANGERS: usize = 256;
/// Characters of a client's name that are remembered: those that tell programs apart.
pub const MAX_AGENT_CHARS: usize = 64;
/// Seconds for which such a sender is remembered after its last request.
pub const STRANGER_SECONDS: u64 = 3_600;
/// Seconds for which a browser stays logged in: a working day.
pub const SESSION_SECONDS: u64 = 43_200;
/// Limits of tiers and tenants that one command changes.
pub const LIMITS_PER_COMMAND: usize = 2_000;
/// Their bytes in one command, which leaves room for its record of the change.
pub const COMMAND_UPDATE_BYTES: usize = spandrel_raft::limits::MAX_COMMAND_BYTES - (16 << 10);
/// Bytes of each in a command besides its name and text: the kind, a version and lengths.
pub const UPDATE_OVERHEAD_BYTES: usize = 32;
/// Tenants of one change for which all nodes are asked whether they have traces, while an operator waits. Further ones are
/// taken to have some.
pub const TENANTS_ASKED_FOR_TRACES: usize = 100;
/// Longest search for a trace that a lower limit would hide, in milliseconds. After that the limit is taken to hide some.
pub const HIDDEN_TRACES_SEARCH_MS: u64 = 5_000;
/// Nanoseconds between two forecasts of the disks: twice the time that a kept trace may wait for its page.
pub const DISK_FORECAST_NANOS: u64 = 1_200_000_000_000;
/// Seconds by which the oldest hour may be late to move before the forecast stops relying on the cold tier.
pub const OVERDUE_MOVE_SECONDS: u64 = 3 * 3_600;
/// Milliseconds between two comparisons of stored bytes with the limits: an hour of traces grows slowly.
pub const STORAGE_CHECK_MS: u64 = 60_000;
/// Most hours of tenants in one answer about stored bytes: half a megabyte.
pub const MAX_REPORTED_HOURS: usize = 35_000;
/// Most bytes of the names in one answer about attribute keys: about 12,000 keys, and half of a message between nodes.
pub const MAX_REPORTED_KEY_BYTES: usize = 400_000;
/// Seconds after the deletion of a tenant for which its spans may still be stored: requests are under way, and clocks
/// differ.
pub const DELETION_MARGIN_SECONDS: u64 = 60;
/// New tenants that are proposed at once.
pub const PROPOSALS_AT_ONCE: usize = 64;
/// Most points in time that are remembered for the data of a block that an index lacks: one for each round of the
/// housekeeper in the block's hour, 58 KB.
pub const MAX_LAG_MARKS: usize = 3_600;
/// Milliseconds between two rounds of the cold tier's background work.
pub const COLD_ROUND_MS: u64 = 5_000;
/// Milliseconds until failed work for the cold tier is tried again for the first time.
pub const COLD_RETRY_MS: u64 = 1_000;
/// The longest pause between two attempts in milliseconds, up to which it doubles.
pub const COLD_LONGEST_RETRY_MS: u64 = 60_000;
/// Milliseconds that work for the cold tier waits for memory credit before it fails.
pub const COLD_CREDIT_WAIT_MS: u64 = 30_000;
/// Memory credit in bytes for counting the spans of a block: a page and its decompressed columns.
pub const COUNT_CREDIT_BYTES: u64 = 4 << 20;
/// Memory credit in bytes for a step that merges the ids of the catalogue: a group of each archive, and the new ones.
pub const MERGE_CREDIT_BYTES: u64 = 6 << 20;
/// Most objects that a node uploads or verifies at once. They hide the latency of the store, and take up to 68 MiB.
pub const OBJECTS_AT_ONCE: usize = 8;
/// The cold tier takes at most one part in this many of the credit pool for one piece of work.
pub const COLD_CREDIT_SHARE: u64 = 4;
/// Use of the credit pool, in percent, up to which further objects get credit: far from [`PRESSURE_RELEASE_PERCENT`].
pub const FURTHER_OBJECTS_CREDIT_PERCENT: u64 = 50;
/// Milliseconds without progress after which other holders no longer wait for an upload: longer than the deadlines of
/// three requests for an object.
pub const UPLOAD_STALL_MS: u64 = 120_000;
/// Bytes of new archives after which the manifest is changed, although more tenants follow. A failure repeats no more.
pub const ARCHIVE_COMMIT_BYTES: u64 = 256 << 20;
/// Attempts at a change of the cold tier's settings while other nodes change them too.
pub const COLD_CHANGE_ATTEMPTS: usize = 8;
/// The longest random pause between two such attempts, in milliseconds.
pub const COLD_CONFLICT_PAUSE_MS: u64 = 200;
/// Attempts of `cold move` at a block that changes meanwhile.
pub const MOVE_ATTEMPTS: usize = 3;
/// Archives whose heads and ids a node downloads at once.
pub const DOWNLOADS_AT_ONCE: usize = 8;
/// Bytes of an archive's ids that one request downloads: 250,000 traces.
pub const DOWNLOAD_ID_BYTES: u64 = 1 << 20;
/// Milliseconds of a round after which no further early archive is examined for continued traces. New manifests wait for it.
pub const LISTING_MS: u64 = 1_000;
/// Milliseconds that the status waits for the cold store.
pub const COLD_PROBE_MS: u64 = 5_000;
/// Milliseconds that a node waits for another one to answer about the cold tier.
pub const COLD_CALL_MS: u64 = 2_000;
/// Milliseconds between two questions for the progress of a node's move or restore.
pub const COLD_POLL_MS: u64 = 50;
/// Milliseconds of silence after which a move or restore goes on without a node: longer than most restarts.
pub const COLD_SILENCE_MS: u64 = 15_000;
/// Heads that a scan of archives reads at once. They are small, so the latency of the store limits it.
pub const SCAN_HEADS_AT_ONCE: usize = 16;
/// Parts that a scan of archives reads ahead, each with two requests and usually under a megabyte.
pub const SCAN_PARTS_AT_ONCE: usize = 8;
/// Most spans that a scan of archives remembers to recognise duplicates, at about 50 bytes each. It needs those of the
/// pages whose times overlap, so this allows for minutes of a large cluster's traffic.
pub const SCAN_REMEMBERED_SPANS: usize = 32_000_000;
/// Milliseconds for which the status shows the error of a move or restore: long enough for the command to read it.
pub const COLD_OUTCOME_MS: u64 = 60_000;
/// Moves and restores whose outcome a node remembers: operators may start one through each of several nodes.
pub const COLD_TICKETS: usize = 16;
/// Seconds after the deletion of a tenant at which the leader looks into its folder of the cold store again: no write
/// takes a day.
pub const SECOND_LOOK_SECONDS: u64 = 86_400;
/// Milliseconds between two looks of a node at the owner and the revision of its store, which take two requests.
pub const COLD_WATCH_MS: u64 = 60_000;
/// Revisions whose objects stay in the store. A list of a directory may miss those that come and go while it runs.
pub const KEPT_REVISIONS: usize = 4;
/// The step of the revision at an adoption: far more than the previous writer can add before it notices.
pub const ADOPTION_REVISION_STEP: u64 = 1_000;
/// Milliseconds after which lost archives are looked for again: another node or an operator may have put them back.
pub const LOST_RECHECK_MS: u64 = 600_000;
/// Failed attempts in a row after which a start from a cold store ends with the error. The pauses add up to half a minute.
pub const ADOPTION_ATTEMPTS: u32 = 8;
/// Faults of an adoption that the status names. The log has all.
pub const NAMED_ADOPTION_FAULTS: usize = 20;
/// Milliseconds between two saves of the counts, and between two copies from a member. A crash loses so much.
pub const COUNTS_SAVE_MS: u64 = 5_000;
/// Milliseconds between two saves while nothing is counted. The gap after a crash begins at the last save.
pub const COUNTS_IDLE_SAVE_MS: u64 = 60_000;
/// Milliseconds between two checks whether the table of counts fills up, or a member has come back.
pub const COUNTS_CHECK_MS: u64 = 1_000;
/// Milliseconds that another node has to answer a call about counts.
pub const COUNTS_CALL_MS: u64 = 2_000;
/// Milliseconds for which a flush or a stop waits for the assemblers, and a stop for the last save.
pub const COUNTS_BARRIER_MS: u64 = 5_000;
/// Bytes of records in one message: half of what the links carry.
pub const COUNTS_PART_BYTES: usize = 512 << 10;
/// Such messages from one member before the next member gets a turn.
pub const COUNTS_PARTS_PER_TURN: u32 = 16;
/// Most bytes of the sheets of all nodes. Their file takes up to twice as much.
pub const MAX_COUNTS_BYTES: u64 = 1 << 30;
/// On a small disk they take at most one in this many bytes.
pub const COUNTS_DISK_SHARE: u64 = 40;

/// Milliseconds between two rounds of the linker, in which it takes new links and seeds.
pub const LINKER_TICK_MS: u64 = 250;
/// Rounds from one call with announcements to the next, and between two searches of the ring: one second.
pub const LINKER_TICKS_PER_ANNOUNCEMENT: u64 = 4;
/// Each of the linker's ring, announcements and jobs takes at most one part in this many of the credit pool.
pub const LINKER_CREDIT_SHARE: u64 = 32;
/// Most links in the ring, of 32 bytes each. At 5,000 links a second it reaches back 52 s.
pub const MAX_RING_LINKS: usize = 262_144;
/// Most announcements that a node remembers.
pub const MAX_ANNOUNCEMENTS: usize = 65_536;
/// Most jobs of a node. With the default `max_wait`, that is 18 failed producers a second.
pub const MAX_LINKER_JOBS: usize = 16_384;
/// Most announcements and most matches in one call, which then has about 400 KiB.
pub const FLOW_NOTES_PER_CALL: usize = 2_048;
/// Milliseconds for a call of the linker to another node.
pub const LINKER_CALL_MS: u64 = 3_000;
/// Milliseconds in which a job must have read a trace, so that a slow one does not hold up the others.
pub const LINKER_READ_MS: u64 = 10_000;
/// Most traces that a node's jobs read at once.
pub const LINKER_READS_AT_ONCE: usize = 4;
/// Most traces that a node's jobs ask for at once.
pub const LINKER_ASKS_AT_ONCE: usize = 32;
/// Most linked keeps that a primary works on at once. Each decodes a record of verdicts on a blocking thread.
pub const LINKED_KEEPS_AT_ONCE: usize = 16;
/// Milliseconds until a job asks again for an open trace, and for the first time for an unknown one.
pub const LINKER_RETRY_MS: u64 = 2_000;
/// Milliseconds for which a job waits for an unknown trace, for a node that does not answer, or for its turn. The last
/// bounds how far back the keeps after a storm of failures reach in the journal.
pub const LINKER_PATIENCE_MS: u64 = 60_000;

/// Milliseconds before the window of a dry run that are replayed too, so that the limiters know the traffic.
pub const DRY_RUN_WARM_UP_MS: u64 = 60_000;
/// Milliseconds after `decision.idle` within which a trace has its verdict in the journal: a tick, and a commit.
pub const DRY_RUN_SETTLE_MS: u64 = 1_000;
/// Most spans that a node replays for a dry run: eleven minutes at 18,000 spans a second, and about a minute of work.
pub const MAX_DRY_RUN_SPANS: u64 = 12_000_000;
/// The credit divided by this is the memory at which a replay ends early. Scans may hold half, so a frame still fits.
pub const DRY_RUN_CREDIT_SHARE: u64 = 3;
/// Work of one step of a replay, in bytes of decoded frames: a few milliseconds.
pub const DRY_RUN_STEP_WORK: usize = 1 << 20;
/// The work of finding a frame, in the same unit.
pub const DRY_RUN_FRAME_WORK: usize = 2_048;
/// The work of a tick for each entry, in the same unit.
pub const DRY_RUN_ENTRY_WORK: usize = 16;
/// Use of the credit pool, in percent, above which dry runs are given up. It is below [`PRESSURE_RELEASE_PERCENT`], so
/// that their memory never causes a live trace to be decided early.
pub const DRY_RUN_CREDIT_PERCENT: u64 = 70;
/// Undecided traces, in percent of the compared ones, above which the window ends `decision.max_age` ago: the daily
/// figures would be too low by as much.
pub const DRY_RUN_UNDECIDED_PERCENT: u64 = 5;
/// Milliseconds for which a replay pauses when exports wait for memory. It is given up if they still do.
pub const DRY_RUN_PAUSE_MS: u64 = 20;
/// Most dry runs on a node. One replays; the others wait for their turn, or for other nodes.
pub const MAX_DRY_RUNS: usize = 8;
/// The same for one tenant, so that it cannot keep the others out.
pub const MAX_TENANT_DRY_RUNS: usize = 2;
/// Milliseconds for which a node waits for the end of a replay before it answers with the progress.
pub const DRY_RUN_POLL_MS: u64 = 250;
/// Longest wait for a node's answer during a dry run, in milliseconds. No call waits for a replay.
pub const DRY_RUN_CALL_MS: u64 = 5_000;
/// Milliseconds after which a node forgets a dry run that nobody asks about. It outlasts a call to a silent node.
pub const DRY_RUN_LEASE_MS: u64 = 3 * DRY_RUN_CALL_MS;
/// Longest dry run in milliseconds, with its waits for others.
pub const DRY_RUN_TIMEOUT_MS: u64 = 300_000;
/// Milliseconds after which a refused dry run may be tried again.
pub const DRY_RUN_RETRY_MS: u64 = 10_000;
/// Most operations that nodes check as lost in one call: the answer takes about 20 bytes for each, of at most 1 MiB.
pub const MAX_DRY_RUN_OPERATION_KEYS: usize = 20_000;
/// Blocks whose pages give the disk bytes of a span: the current one may be nearly empty.
pub const DRY_RUN_SAMPLED_BLOCKS: usize = 2;
/// Milliseconds that a request of an erasure waits for the next of its traces, which it reads for their names.
pub const ERASURE_READ_MS: u64 = 5_000;
/// Most texts of a request that erases names: each is compared with every name in the counts.
pub const MAX_ERASED_TEXTS: usize = 100;
/// The names that such a request lists when it asks for consent.
pub const SHOWN_ERASED_NAMES: usize = 10;
/// Traces that a request of an erasure reads at once, so that the delays of an object store overlap.
pub const ERASURE_READS_AT_ONCE: usize = 8;
/// Milliseconds between two looks for blocks that have only summaries of a deleted tenant.
pub const DELETED_SUMMARIES_MS: u64 = 10_000;
/// Milliseconds between two looks for work while an erasure is under way.
pub const ERASURE_ROUND_MS: u64 = 500;
/// The least time between two reports of progress in milliseconds: each is a change of the settings.
pub const ERASURE_REPORT_MS: u64 = 2_000;
/// The longest pause after an erasure has failed in the store, in milliseconds. Each sweep of the store ends the running uploads, so
/// a sweep that keeps failing must leave them time. A new request ends the pause.
pub const ERASURE_LONGEST_RETRY_MS: u64 = 3_600_000;
/// Milliseconds after an erasure in which commits still look for its traces: far longer than an export can be on its way.
pub const ERASURE_STRAGGLER_MS: u64 = 300_000;
/// Damaged files that the report of a node names.
pub const NAMED_UNREADABLE_FILES: usize = 20;
/// Objects that a sweep deletes between two checks that it still may.
pub const STRAYS_AT_ONCE: usize = 64;
