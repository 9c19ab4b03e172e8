//! Every bound of this crate, with its unit and its reason.

/// Milliseconds that a further query waits for a free slot before it is refused.
pub const QUERY_QUEUE_MS: u64 = 1_000;
/// Credit in bytes that one query takes: for the columns of a page or some frames, and for its results.
pub const QUERY_CREDIT_BYTES: u64 = 4 << 20;
/// Percent of its time for which a query waits for that credit. With less time left, it would find little.
pub const CREDIT_WAIT_PERCENT: u32 = 50;
/// Milliseconds that a step may go on after the deadline of its query. A usual step ends sooner, with results.
pub const LAST_STEP_MS: u64 = 250;
/// Bytes of the credit of a query for the whole traces that a search evaluates, and as many for the details of its results. More
/// is paid separately.
pub const PREPAID_BYTES: u64 = 1 << 20;
/// Memory for each byte of a trace that is evaluated whole: its buffer may be half empty, and a column copies values.
pub const EVALUATION_BYTES_PER_BYTE: usize = 3;
/// Further bytes for each span of such a trace: its row, its place in the tree, and its values in some columns.
pub const EVALUATION_BYTES_PER_SPAN: usize = 512;
/// Memory in bytes for traces that are read together: some thousand spans, as many as a page has.
pub const MAX_GROUP_BYTES: usize = 8 << 20;
/// Percent of the credit of scans for the traces that a series reads together. Several cores may each read such a group.
pub const WHOLE_GROUP_PERCENT: usize = 25;
/// The same for a trace that it reads alone. The rest is left for the pages and sums of other cores and queries.
pub const WHOLE_TRACE_PERCENT: usize = 75;
/// Fragments for each trace of a group that are read before the memory is checked. Most traces have fewer.
pub const FRAGMENTS_READ_AT_ONCE: usize = 4;
/// Bytes of a trace in several parts that a query holds as they are. Further spans lose what it does not read, which takes a
/// walk over their attributes.
pub const UNREDUCED_TRACE_BYTES: usize = 64 << 10;
/// Memory in bytes for one trace that is evaluated whole. Late spans can make a trace many times larger than the 5 MB
/// at which it is decided.
pub const MAX_EVALUATION_BYTES: usize = 512 << 20;
/// Bytes of the details of one result. With its services and a receipt it fits one message between nodes.
pub const MAX_TRACE_DETAIL_BYTES: usize = 704 << 10;
/// Bytes of these for the counts of its services: more than a thousand with usual names.
pub const MAX_SERVICE_COUNT_BYTES: usize = 64 << 10;
/// Bytes of the details of one answer: 400 traces with ten stack traces of 8 KiB each.
pub const MAX_ANSWER_DETAIL_BYTES: usize = 32 << 20;
/// Live candidates that one round of a search gets from a shard, unless the page limit is higher. Those of 64 shards
/// have about 4 MB.
pub const MAX_SHARD_CANDIDATES: usize = 512;
/// Candidates that a search verifies together: enough that one page of a block serves several, few enough that the
/// deadline is checked every few milliseconds.
pub const SEARCH_GROUP: usize = 64;
/// Divided traces that a search fetches at once. Each may hold a reader on every holder of its shard.
pub const DIVIDED_FETCHES_AT_ONCE: usize = 4;
/// Traces with spans in both tiers, or on several nodes, that a node names for a query. Each is fetched, so more would not be judged in time.
pub const MAX_DIVIDED_TRACES: usize = 10_000;
/// Spans of a trace in several pages up to which it is read whole, only to list its matching spans by their start.
pub const ORDERED_SPANS: u32 = 1_000;
/// Matching traces in one page from which on a value is common: one in sixty of a full page.
pub const COMMON_PAGE_TRACES: usize = 8;
/// Rounds in which the index finds the candidates for a common value: they cover 85 times the traces of the first one.
/// If the page is not full by then, the value is not common everywhere, and the scan continues.
pub const INDEX_LED_ROUNDS: u32 = 4;
/// Most candidates that a round takes from the index: about 2 MB with their locations.
pub const MAX_STORED_CANDIDATES: usize = 8_192;
/// Candidates whose pages are read before those that match are verified: a twentieth of a second if each has its own.
pub const SIFTED_TOGETHER: usize = 256;
/// Most parts that the value run of an archive may name for a search in the order of durations to read them all. With
/// more, it reads the parts with the longest traces first.
pub const FEW_NAMED_PARTS: usize = 8;
/// Missing parts of a response that are listed with a time range each. If there are more, it lists one per node,
/// because people read them.
pub const MAX_MISSING_PARTS: usize = 64;
/// Missing parts that one node may report to another: its own are few.
pub const MAX_PEER_MISSING_PARTS: usize = 64;
/// Bytes of the reason of a missing part, and of an error between nodes: a sentence or two.
pub const MAX_MISSING_REASON_BYTES: usize = 512;
/// Names that one node requests from another: as many as an index returns.
pub const MAX_PEER_NAMES: usize = 10_000;
/// Queries of other nodes that run at once: as many as two tenants may run here.
pub const MAX_PEER_QUERIES: usize = 32;
/// Queries of other nodes that run or wait. Each holds its request: 1 MiB at most, usually some 100 bytes.
pub const MAX_PEER_QUERIES_WAITING: usize = 256;
/// Milliseconds that a query of another node may take: the longest timeout that a client may set.
pub const MAX_PEER_QUERY_MS: u64 = 60_000;
/// Traces that other nodes may read at once. Each holds up to two pieces, a fragment, and 8 bytes per span.
pub const MAX_PEER_READERS: usize = 128;
/// Bytes of a piece of a trace that another node sends in several messages. A piece exceeds [`TRACE_PIECE_BYTES`] by
/// less than one span.
pub const MAX_PEER_PIECE_BYTES: usize = 16 << 20;
const _: () =
    assert!(TRACE_PIECE_BYTES + spandrel_model::limits::MAX_SPAN_BYTES < MAX_PEER_PIECE_BYTES);
/// Milliseconds after which a response is late and another holder is queried too; half of the remaining time if that is
/// less. A search takes some milliseconds on a node with warm caches.
pub const LATE_ANSWER_MS: u64 = 1_000;
/// Milliseconds of a query's time that are reserved for the way back; a tenth of it if that is less.
pub const ANSWER_MARGIN_MS: u64 = 200;
/// Milliseconds that a query for names or for a trace by id may take. The API gives up at about the same time.
pub const LOOKUP_TIMEOUT_MS: u64 = 10_000;
/// Most milliseconds that a query waits for a new Raft leader to confirm the shard map. An election takes up to 1.9 s.
pub const NEW_LEADER_WAIT_MS: u64 = 2_000;
/// Milliseconds in which the holders must say which of a batch of traces they have. Drops wait for it, with their memory.
pub const EARLIER_PARTS_MS: u64 = 3_000;
/// Milliseconds that a query waits for such batches while a node is down. Holders that are up answer in a fraction of that.
pub const EARLY_CHECKS_MS: u64 = 1_000;
/// Milliseconds that a query waits for a replica to apply the records in its journal. A running primary confirms them in a
/// third of that.
pub const CONFIRM_WAIT_MS: u64 = 1_000;
/// Milliseconds between two looks during that wait.
pub const CONFIRM_LOOK_MS: u64 = 20;
/// Fetches that a shard runs at once for the traces of such a batch. All shards together must leave turns to users.
pub const EARLIER_FETCHES_AT_ONCE: usize = 2;
/// Credit in bytes that a survey takes for each late trace: most results without details have about 300 bytes.
pub const RESULT_CREDIT_BYTES: u64 = 1 << 10;
/// Results from which on a response uses the bulk connection, so that it delays no heartbeat: about 100 KiB.
pub const BULK_RESULTS: usize = 300;
/// Retry hint in milliseconds when holders cannot be reached: a failover takes about 3 s.
pub const HOLDERS_RETRY_MS: u64 = 2_000;
/// Raw bytes of journal frames that one search reads: about a second of decompression.
pub const MAX_SEARCH_FRAME_BYTES: u64 = 1 << 30;
/// Raw bytes of journal frames whose attributes a list of keys or values includes: the newest 40,000 spans or so, 30 ms.
pub const MAX_NAME_FRAME_BYTES: usize = 16 << 20;
/// Most of these frames: each costs a read, however small it is.
pub const MAX_NAME_FRAMES: usize = 4_096;
/// Bytes in which a list of names remembers those that it has met: about 3,000. Further ones are only slower to add.
pub const MAX_SEEN_NAME_BYTES: usize = 256 << 10;
/// Journal frames in which a search looks for a rare value before it asks for candidates: 10 ms. If more may have the
/// value, it is so common that the newest traces fill the page sooner.
pub const MAX_NEEDLE_FRAMES: usize = 64;
/// Raw bytes of journal frames that a query for series reads on one node, by an estimate from some of them: 200,000 spans
/// or so. A dashboard sends many such queries at once.
pub const MAX_SERIES_FRAME_BYTES: usize = 64 << 20;
/// The factor by which the frames may exceed that estimate before the query stops reading them.
pub const SERIES_FRAME_TOLERANCE: usize = 2;
/// Frames from which the estimate is made: their sizes differ by some tens of percent under a steady load.
pub const PROBED_FRAMES: usize = 16;
/// Most of them from the frames of one shard: it may have had spans only for a short time.
pub const PROBED_FRAMES_OF_SHARD: usize = 4;
/// Shards that list their live traces at once. At full load the list of one takes 400 KB.
pub const LISTED_SHARDS: usize = 8;
/// Credit in bytes for each span of a page or frame that is being counted: its times, weights and columns.
pub const SERIES_ROW_BYTES: usize = 256;
/// Nanoseconds of estimated work after which a step of a series ends. Changing the thread takes a fiftieth of that.
pub const STEP_NANOS: f64 = 4e6;
/// Nanoseconds that a core takes for each span of a page, to select spans and add them to a series. This and the following
/// figures are rough, and fitted to `chaos/python/panels.py` on a slow machine where that has such a query. They decide on
/// samples, and are fixed so that the same query reads the same pages.
pub const SPAN_NANOS: f64 = 200.0;
/// The part of that which remains if the sums of the page serve.
pub const SUMS_EFFORT_SHARE: f64 = 0.1;
/// Further nanoseconds for each selected span whose field is measured, as for a quantile.
pub const MEASURED_SPAN_NANOS: f64 = 170.0;
/// Further nanoseconds for each span to find the whole traces of a page.
pub const TRACE_SPAN_NANOS: f64 = 250.0;
/// Further nanoseconds for each span if all columns are read, as for cost.
pub const ALL_COLUMNS_NANOS: f64 = 2_400.0;
/// Further nanoseconds for each selected span of `compare`.
pub const COMPARED_SPAN_NANOS: f64 = 7_000.0;
/// Further nanoseconds for each span of a trace that is evaluated whole.
pub const EVALUATED_SPAN_NANOS: f64 = 1_000.0;
/// Further nanoseconds for each span that is fetched from an archive.
pub const ARCHIVED_SPAN_NANOS: f64 = 100.0;
/// Nanoseconds for each span to tell only whether this node counts it.
pub const OWN_SPAN_NANOS: f64 = 15.0;
/// Spans of which a replica finds its own ones before a sample, however short the time is: a thousand pages.
pub const MIN_SORTED_SPANS: f64 = 5e6;
/// Selected spans that a sample should have while there is time: their number is then known to about 3 percent.
pub const MIN_SAMPLED_MATCHES: f64 = 1_000.0;
/// Pages that a sample takes at least of those that cross the same ends of steps, because each divides differently.
pub const MIN_CROSSING_PAGES: usize = 3;
/// A page is small if it has fewer spans than the largest one divided by this.
pub const SMALL_PAGE_SHARE: u32 = 4;
/// Pages that a sample takes at least of each slice of a step's time. Within a slice it is even by the kinds of pages instead.
pub const SLICE_SAMPLE_PAGES: usize = 32;
/// The time of a scan divided by this passes before it checks again whether it will end in time.
pub const PACE_CHECKS: u32 = 10;
/// The part of the remaining time, or of the bound for archives, that a sample is planned to take. Both are estimates.
pub const SAMPLE_HEADROOM: f64 = 0.7;
/// The share of the bound for archives that no sample plans to use, because its last pages may take more than the earlier ones.
pub const BOUND_RESERVE: f64 = 0.1;
/// The share of that bound which a sample may use before it checks again whether the rest will fit.
pub const BOUND_ROUND_SHARE: f64 = 0.125;
/// The share of it from which on the real cost of pages counts for more than their estimate. A few pages can be unusual.
pub const TELLING_BOUND_SHARE: f64 = 0.02;
/// Parts of archives from which a sample is drawn: 4 MB, and 300 million spans. More are thinned while they are listed.
pub const MAX_LISTED_PARTS: usize = 65_536;
/// Traces with several fragments in one block that a scan lists, in 4 MB. With more it looks up each trace.
pub const MAX_SCATTERED_TRACES: usize = 200_000;
/// Reweighed and divided traces beyond which a series uses no cache and no sums: finding their pages takes a third of a second.
pub const MAX_LOCATED_TRACES: usize = 10_000;
/// Spans of pages after which a step of a survey ends, and by which a series estimates its work: four full pages.
pub const STEP_PAGE_SPANS: u64 = 20_000;
/// Most pages of such a step: a small one takes as long as 200 spans.
pub const STEP_PAGES: usize = 64;
/// Raw bytes of journal frames, or of the spans of live traces, after which a step ends: a few milliseconds.
pub const STEP_FRAME_BYTES: usize = 1 << 20;
/// Most frames of such a step: each costs a read, however small it is.
pub const STEP_FRAMES: usize = 128;
/// Live traces that one step evaluates whole, or compares with their stored spans: about as many as a page has.
pub const STEP_TRACES: usize = 256;
/// The credit for an answer that is being computed, as a multiple of that for its accumulators: a sum of 8 bytes becomes a
/// value in a table and then a sample of 16 bytes.
pub const SERIES_ANSWER_FACTOR: usize = 4;
/// Pages for which a query takes a further core, if it may: each core has accumulators of its own.
pub const PAGES_PER_CORE: usize = 16;
/// A query takes further cores only while all of them need less than the credit of scans divided by this, judging by its
/// first pages. Later pages add series.
pub const FURTHER_CORES_CREDIT_SHARE: usize = 8;
/// Credit in bytes of a survey: its counts, and the columns or summaries of one step.
pub const SURVEY_CREDIT_BYTES: usize = 3 << 20;
/// Raw bytes of journal frames in which a survey looks for matching spans: some tenths of a second. With more, it
/// verifies a sample of the live traces instead.
pub const MAX_SURVEY_FRAME_BYTES: u64 = 256 << 20;
/// Spans of pages in which it looks for them, for each trace that it may examine: by default 8 million, about two seconds.
/// If the range has more, it reads a sample of them.
pub const SCANNED_SPANS_PER_EXAMINED: u64 = 4;
/// Nanoseconds after its range in which it looks too. The few traces that last longer are verified one by one.
pub const SURVEY_SCAN_MARGIN_NANOS: u64 = 30 * 1_000_000_000;
/// Traces that it may examine for each millisecond that such a sample is planned to take: by default half a second.
pub const EXAMINED_PER_SAMPLE_MS: u64 = 4_000;
/// Further nanoseconds for each matching span of that sample, to remember its trace and to read the summaries of its page.
pub const MET_SPAN_NANOS: f64 = 1_000.0;
/// Matching traces that it remembers, in 2 MB. Reading all their summaries takes some seconds.
pub const MAX_MET_TRACES: usize = 50_000;
/// Matching traces that a sample of the index should have: some in each cell of a heat map.
pub const MIN_SURVEYED_MATCHES: f64 = 10_000.0;
/// The greatest factor by which it thins a part of the index. Finding the rare traces then takes most of the time, so a
/// smaller sample skips whole parts.
pub const MAX_INDEX_THINNING: u32 = 32;
/// Traces with such a span that it remembers: 9 MiB.
pub const MAX_SURVEY_MATCHES: usize = 900_000;
/// Failed candidates whose spans a survey may verify, and as many others: 2 MB, and some seconds.
pub const MAX_UNVERIFIED: usize = 16_384;
/// Matches among them after which it verifies no more: their share is then known to about 2 percent.
pub const ENOUGH_VERIFIED: usize = 2_048;
/// Candidates that it verifies together, as a search in archives does: about half the traces of a page.
pub const VERIFIED_TOGETHER: usize = 256;
/// Most traces that a survey lists instead of adding sums, while an hour is moving: a second or two.
pub const MAX_LISTED_TRACES: f64 = 50_000.0;
/// Parts of archives that a survey reads: about 100,000 traces. If more may match, it reads an even sample of them.
pub const SURVEYED_PARTS: usize = 256;
/// Traces that a survey may examine in the index for each such part. With a short timeout it reads fewer parts.
pub const EXAMINED_PER_PART: u64 = 4_000;
/// Failed candidates that it verifies in each part of a sample, and as many others. Finding the other parts of one takes ten
/// times as long as reading its summary.
pub const SAMPLED_PART_TRACES: usize = 64;
/// Dropped traces that a search remembers from its walk over the journal's verdicts: about 1 MiB. If it needs more, it
/// walks again.
pub const MAX_DROPPED_PLACES: usize = 8_192;
/// Milliseconds after which a reader that another node does not use is closed: the client is slow or gone.
pub const PEER_READER_IDLE_MS: u64 = 30_000;
/// The same while spans or queries need its memory.
pub const SHORT_PEER_READER_IDLE_MS: u64 = 5_000;
/// Spans from which a fetch pays before it reads any: a piece of spans with 500 bytes.
pub const LARGE_TRACE_SPANS: u32 = 2_000;
/// Credit in bytes for each span of a fetched trace: its hash in three sets that may be half empty.
pub const FETCHED_SPAN_BYTES: u64 = 48;
/// Most percent of the share of reads that one fetch takes: 1.8 million spans by default. A query cannot wait for all of it.
pub const LARGEST_FETCH_PERCENT: u64 = 90;
/// The credit divided by this is the most that the open fetches of one tenant hold: nine by default. So its stalled clients
/// leave most of the share of reads to others.
pub const TENANT_FETCHES_CREDIT_SHARE: u64 = 4;
/// Milliseconds that a fetch waits for its credit. Stalled clients are closed sooner, and the API gives up later.
pub const FETCH_WAIT_MS: u64 = 8_000;
/// Bytes of a trace that a fetch holds while it counts the spans. The rest is read twice, so that a slow client cannot tie up
/// the memory of other queries.
pub const READ_AHEAD_BYTES: usize = 16 << 20;
/// Bytes of a piece of a streamed trace. With one more span of the usual size it still fits one message between nodes,
/// which has 1 MiB at most.
pub const TRACE_PIECE_BYTES: usize = (1 << 20) - (64 << 10);
/// Nanoseconds before and after the range of a query for series in which it looks for the other spans of a trace: a day.
/// Without the bound, each trace would cost a lookup in every block of the retention.
pub const SERIES_TRACE_REACH_NANOS: u64 = 24 * 3_600 * 1_000_000_000;
/// Bytes of pages after which a scan of archives uses what it has read, before it sends further requests.
pub const COLD_ROUND_BYTES: u64 = 8 << 20;
/// Bytes of pages in archives after which a list reads no more: about 600,000 spans. Editors ask for lists while people type.
pub const MAX_LISTED_COLD_BYTES: u64 = 64 << 20;
/// Whole traces that a scan reads together: those of any page but one of tiny traces.
pub const COUNTED_TOGETHER: usize = 2_048;
/// Percent of the time of a search or a list after which it scans no more. The rest is for what it has found by then.
pub const SCAN_TIME_PERCENT: u32 = 75;
/// Percent of its time and of its bound in which a search for the slowest reads the parts with the longest traces first.
pub const BY_DURATION_PERCENT: u32 = 15;
/// Counts of all cells in one query, if hours move or traces become divided meanwhile. A move takes seconds for each block.
pub const COUNT_ATTEMPTS: u32 = 3;
/// Blocks whose files a query for series keeps open: eight days. It opens older ones for each read, since a node opens 256.
pub const HELD_SERIES_BLOCKS: usize = 192;
/// Requests that one query runs at once: as many as a node does.
pub const COLD_REQUESTS_AT_ONCE: usize = spandrel_runtime::limits::STORE_QUERY_REQUESTS;
/// Failed requests after which a query sends no more. Each may take seconds, and the store is probably absent.
pub const MAX_COLD_FAILURES: u64 = 16;
/// Milliseconds that a query waits for the newest settings and for the manifests that they name. Both arrive within a
/// round trip unless the node is cut off.
pub const COLD_CATCH_UP_MS: u64 = 2_000;
/// Milliseconds that a query has for the other parts of the traces that it has found, if its time is used up.
pub const COLD_BESIDE_HOT_MS: u64 = 1_000;
/// Most bytes of the pages or summaries that share a request. A scan then meets the bound of bytes before that of requests.
pub const MAX_JOINED_BYTES: u64 = spandrel_runtime::limits::MAX_CACHED_REQUEST_BYTES;
/// Requests that the columns of a page usually take: its directory, the fixed columns, an attribute, and the contexts.
pub const REQUESTS_FOR_COLUMNS: u64 = 4;
/// Hours whose archives a search lists at a time: a week, about a millisecond.
pub const LISTED_BUCKETS: u32 = 168;
/// Archives whose value runs a search asks in its first step. Each further step takes four times as many.
pub const FIRST_OPENED_ARCHIVES: usize = 4;
/// Most archives that a query opens together. Each takes a small request.
pub const MAX_OPENED_ARCHIVES: usize = spandrel_runtime::limits::SMALL_QUERY_REQUESTS;
/// Their heads take at most the node's credit divided by this, unless one alone is larger: a tenant runs 16 queries.
pub const OPENED_HEADS_CREDIT_SHARE: u64 = 16;
/// Most parts whose summaries a search judges in one step: 30,000 traces or so.
pub const MAX_SCANNED_PARTS: usize = 64;
/// Credit in bytes for each archive, part or candidate that a search has yet to read.
pub const PLANNED_ITEM_BYTES: usize = 128;
/// Attempts of a query on one node while blocks are removed under it. Removals are at least a sync apart.
pub const READ_ATTEMPTS: usize = 8;
/// Bytes of rows of counts that a query adds up before another one gets a turn: some milliseconds.
pub const COUNTS_STEP_BYTES: usize = 2 << 20;
/// Minutes before its range in which the map looks for services. Calls to one that has died since are no external ones.
pub const KNOWN_SERVICE_MINUTES: u32 = 24 * 60;

/// Attempts to keep a trace by request while a verdict on it is being written.
pub const PROMOTION_TRIES: usize = 50;
/// Milliseconds between these attempts: about a commit.
pub const PROMOTION_PAUSE_MS: u64 = 20;
/// Most bytes of journal since the first span of a trace that is kept as a linked one. Until its page is written, a
/// restart replays them.
pub const MAX_LINKED_JOURNAL_BYTES: u64 = 2 << 30;
/// Milliseconds within which two keeps of a trace are taken for those of two primaries, of which the later one counts.
pub const RIVAL_KEEPS_MS: u64 = 120_000;
