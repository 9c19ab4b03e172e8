//! All limits of the API, with their units and reasons.

/// Default limit on the size of an export request in bytes, compressed and decompressed: the value that OTLP
/// recommends.
pub const DEFAULT_MAX_REQUEST_BYTES: usize = 64 << 20;
/// Most bytes of output per byte of a deflate stream: a match of 258 bytes takes two bits.
pub const MAX_DEFLATE_RATIO: usize = 1_032;
/// A zstd body that states no size gets a buffer for all that its blocks could hold, if that is at most so many times its
/// size. Otherwise the buffer grows with the output, which takes a window besides.
pub const ONE_PASS_RATIO: usize = 200;
/// Bytes of such a buffer that any body may get.
pub const ONE_PASS_BYTES: usize = 1 << 20;
/// Bytes of output per byte of a deflate body for which an export waits in advance. The format does not state its size.
pub const EXPECTED_DEFLATE_RATIO: usize = 16;
/// Most bytes of that guess: more than a batch of an SDK, and little enough that the smallest node can grant it.
pub const MAX_EXPECTED_DEFLATE_BYTES: usize = 4 << 20;
/// Largest zstd window as a power of two: 32 MiB, which Collectors use at level 11. The decoder allocates a window in
/// addition to the output only for a body that was flushed in many small parts.
pub const MAX_ZSTD_WINDOW_LOG: u32 = 25;
/// Bytes by which a buffer and its credit grow while a body is read or decompressed.
pub const GROWTH_STEP_BYTES: usize = 64 << 10;
/// Most Zipkin spans of one id among which a part looks for its own. An id has two halves, unless a proxy repeats calls.
pub const MAX_ZIPKIN_HALVES: usize = 8;
/// Bytes of memory for each byte of JSON while the parts of a span are joined. A tag of 7 bytes takes about 100 in a map.
pub const JOINED_BYTES_PER_BYTE: usize = 16;
/// Most parts in a request whose spans are looked up. Each trace takes a question to its holders.
pub const MAX_NAMED_PARTS: usize = 256;
/// Time limit for those lookups in milliseconds, during which the sender waits.
pub const NAME_PARTS_TIMEOUT_MS: u64 = 500;
/// JSON bodies above this many bytes are transcoded off the network threads.
pub const OFFLOAD_BYTES: usize = 256 << 10;
/// Compressed bodies above this many bytes are decompressed off the network threads.
pub const OFFLOAD_COMPRESSED_BYTES: usize = 32 << 10;
/// So are smaller ones that could have more than this many bytes of output.
pub const OFFLOAD_OUTPUT_BYTES: usize = 6 << 20;
/// Deepest nesting of JSON that is transcoded: seven messages lead to an attribute value, which nests at most 16
/// deep (two levels of JSON each); serde_json itself stops at 128.
pub const MAX_JSON_DEPTH: usize = 96;
/// Deepest nesting of attribute values that is rendered as JSON; deeper ones are rendered as null.
pub const MAX_RENDER_DEPTH: usize = 96;
/// Default window of a dry run in milliseconds: long enough for rare traces, and short enough to wait for.
pub const DEFAULT_DRY_RUN_MS: u64 = 600_000;
/// Fewest stored spans from which a dry run estimates disk bytes: smaller pages are compressed much worse.
pub const MIN_DISK_SAMPLE_SPANS: u64 = 1_000;
/// Largest body of an admin call in bytes: a policy file.
pub const MAX_ADMIN_BODY_BYTES: usize = 1 << 20;
/// Largest body of a login in bytes, which anybody may send: a token has less than a hundred.
pub const MAX_LOGIN_BODY_BYTES: usize = 4_096;
/// Milliseconds in which it must arrive.
pub const LOGIN_BODY_MS: u64 = 5_000;
/// Hexadecimal digits after its prefix from which a text counts as a token, which has 64. Names of hosts have fewer: that
/// of a pod in Kubernetes has ten, as in `spandrel-ingest-7d9f8b6c54`.
pub const LEAST_TOKEN_DIGITS: usize = 16;
/// Longest name of a service whose sampler asks for a probability, in bytes.
pub const MAX_SAMPLED_SERVICE_BYTES: usize = 256;
/// Largest question of a sampler by gRPC in bytes: the name, and as much again for its framing and for later fields.
pub const MAX_SAMPLER_BODY_BYTES: usize = 2 * MAX_SAMPLED_SERVICE_BYTES;
/// Milliseconds in which it must arrive: it is read before the sender is known to have a right.
pub const SAMPLER_BODY_MS: u64 = 5_000;

/// Milliseconds that an export may take when the client gives no deadline.
pub const DEFAULT_EXPORT_DEADLINE_MS: u64 = 10_000;
/// Most milliseconds that an export may take, even with a longer deadline of the client, so that its credit is
/// released.
pub const MAX_EXPORT_DEADLINE_MS: u64 = 60_000;
/// Milliseconds before a client's deadline at which the node reports that an export took too long, at most a tenth of
/// the deadline. After the deadline the client no longer reads the response or its retry hint.
pub const DEADLINE_MARGIN_MS: u64 = 500;
/// Milliseconds in which a node looks for real spans before a demo, while a person waits.
pub const DEMO_CHECK_MS: u64 = 3_000;
/// Most milliseconds that an export waits for memory credit, and at most half of its time. Paging frees some megabytes a
/// second: enough for dozens of exports in this time.
pub const MAX_CREDIT_WAIT_MS: u64 = 5_000;
/// Most milliseconds for which a refused export is read for its error spans, and at most a quarter of its time: a slow
/// sender must not keep the memory for that from others.
pub const MAX_REFUSED_READ_MS: u64 = 2_000;
/// Milliseconds after which a client may repeat an export that took too long.
pub const TIMED_OUT_RETRY_MS: u64 = 1_000;
/// Milliseconds after which a client may repeat a refused request when the port gave no hint. Without a hint,
/// collectors treat RESOURCE_EXHAUSTED as permanent and drop the spans.
pub const DEFAULT_RETRY_MS: u64 = 1_000;
/// Milliseconds after which a client may repeat a request that was refused because no credit was left for its body.
pub const NO_CREDIT_RETRY_MS: u64 = 1_000;

/// Milliseconds that a query may take by default.
pub const DEFAULT_QUERY_TIMEOUT_MS: u64 = 10_000;
/// Milliseconds of its timeout, up to half, that the client keeps for the last step of a busy node and for the way back.
pub const LEAST_CLIENT_MARGIN_MS: u64 = 500;
/// Milliseconds that the client gives an erasure at least, because the node first reads the traces, maybe from a slow store.
pub const LEAST_ERASE_TIMEOUT_MS: u64 = 300_000;
/// Milliseconds of work beyond which series and cost read a sample, if the request has no timeout: somebody waits for a panel.
pub const DEFAULT_SAMPLE_BEYOND_MS: u64 = 1_500;
/// With a timeout, that divided by this. Under load a scan gets only half of the cores.
pub const SAMPLE_TIMEOUT_SHARE: u64 = 2;
/// Traces that a survey may examine however short its timeout is. A smaller sample has so few pages that it can miss all
/// those with late spans.
pub const MIN_EXAMINED_TRACES: u64 = 500_000;
/// Milliseconds that a query may take at most.
pub const MAX_QUERY_TIMEOUT_MS: u64 = 60_000;
/// Milliseconds that the API waits after a query's own time limit before it gives up on the port.
pub const QUERY_GRACE_MS: u64 = 2_000;
/// Traces of a page by default.
pub const DEFAULT_SEARCH_LIMIT: usize = 20;
/// Names by default.
pub const DEFAULT_NAMES_LIMIT: usize = 1_000;
/// Most names in a response.
pub const MAX_NAMES_LIMIT: usize = 10_000;
/// Time limit for finding hints after a search that has not filled its page, in milliseconds.
pub const HINT_TIMEOUT_MS: u64 = 1_000;
/// Inspected spans from which on a search is too dear to be repeated in full for a hint: some 30 ms of a scan.
pub const LARGE_SEARCH_SPANS: u64 = 500_000;
/// Percent of the time for hints that such repetitions get. That finds a common value among the newest traces.
pub const LARGE_SEARCH_HINT_PERCENT: u32 = 10;
/// Most services among whose operations a hint looks for a misspelled one. Each takes a question to every node.
pub const MAX_HINTED_SERVICES: usize = 32;
/// Most further traces that the hint about different spans counts: each is read whole.
pub const MAX_TRACES_APART: usize = 20;
/// Most keys or tests of a query that one kind of hint checks. Each takes a question to every node.
pub const MAX_HINT_PROBES: usize = 8;
/// Most tenants whose spans are checked for the types that a new policy compares: each takes its own searches.
pub const MAX_POLICY_HINT_TENANTS: usize = 8;
/// Nanoseconds of recent spans that are checked for those types: an hour, for which the journal has dropped traces too.
pub const POLICY_HINT_NANOS: u64 = 3_600 * 1_000_000_000;
/// Most conditions that a hint tries on different spans. Each becomes a filter of its own.
pub const MAX_SPANS_APART: usize = 8;
/// Values from which a key gets no hint about similar ones: it then holds ids or free text.
pub const MAX_HINTED_VALUES: usize = 200;
/// Nanoseconds up to which a duration in a query probably lacks its unit. Hardly any span is that short.
pub const MAX_UNITLESS_NANOS: u64 = 10_000;
/// Time limit for the warnings of a dry run, and for measuring the use of daily budgets, in milliseconds.
pub const ADVICE_TIMEOUT_MS: u64 = 3_000;
/// Seconds of kept spans from which the use of a daily budget is extrapolated; as long as a dry run by default.
pub const BUDGET_USE_SECONDS: u64 = 600;
/// A new daily budget gets a warning if the tenant keeps this many times as much, so that it would lose half.
pub const LOW_BUDGET_FACTOR: f64 = 2.0;
/// Most tenants whose lowered budgets are checked after one change: each takes its own queries.
pub const MAX_CHECKED_BUDGETS: usize = 8;
/// Least share of the disk for which a report of cost advises dropping an attribute. Less is not worth the loss.
pub const MIN_ADVISED_COST_SHARE: f64 = 0.1;
/// Time limit for deciding what typed words mean, in milliseconds. The value index answers much sooner.
pub const READING_TIMEOUT_MS: u64 = 2_000;
/// Nanoseconds in which a typed word must have been a service to be read as one: the longest range of the search page.
pub const SERVICE_LOOKBACK_NANOS: u64 = 7 * 24 * 3_600 * 1_000_000_000;
/// Time limit for the keys or values of a completion, in milliseconds. Later ones come after the next key stroke.
pub const COMPLETION_TIMEOUT_MS: u64 = 1_000;
/// Most keys or values of a completion. People type on instead of reading a longer list.
pub const MAX_COMPLETED_NAMES: usize = 100;
/// Spans that a result shows of each set by default, as in Tempo.
pub const DEFAULT_SHOWN_SPANS: usize = 3;
/// Most spans that a result shows of each set. The page of the trace has them all.
pub const MAX_SHOWN_SPANS: usize = 100;
/// Exemplars of a native answer with series by default: about one for every second step.
pub const DEFAULT_SERIES_EXEMPLARS: usize = 100;
/// Rows of an answer about cost by default: one screen.
pub const DEFAULT_LISTED_COSTS: usize = 20;
/// Most rows of such an answer. The others are summed up.
pub const MAX_LISTED_COSTS: usize = 1_000;
/// Nanoseconds that a search looks back by default: an hour.
pub const DEFAULT_LOOKBACK_NANOS: u64 = 3_600 * 1_000_000_000;
/// Longest query string in bytes: the server library takes no longer address. Grafana sends its queries there.
pub const MAX_QUERY_STRING_BYTES: usize = (64 << 10) - 2;
/// Most parameters of a query string.
pub const MAX_PARAMETERS: usize = 128;
/// Most values of a parameter that may be repeated, and most conditions of a typed text.
pub const MAX_CONDITIONS: usize = 32;
/// Longest text of one condition in bytes.
pub const MAX_CONDITION_BYTES: usize = 4_096;

/// Links between the requested trace of a flow and the furthest one by default, as far as linked traces are kept.
pub const DEFAULT_FLOW_DEPTH: u64 = 3;
/// Most such links. Each level takes a search.
pub const MAX_FLOW_DEPTH: u64 = 8;
/// Traces of a flow by default.
pub const DEFAULT_FLOW_LIMIT: usize = 50;
/// Most traces of a flow. Each is fetched whole.
pub const MAX_FLOW_LIMIT: usize = 200;
/// Most handovers of a flow, of about 300 bytes each: ten for each trace.
pub const MAX_HANDOVERS: usize = 2_000;
/// Links of one trace that a flow keeps, and as many again that lead to traces which it already has: 32 full batches.
pub const MAX_FLOW_TRACE_LINKS: usize = 4_096;
/// Bytes of the spans, links and names that one flow keeps, at 48 bytes for a span: three traces of 100,000 spans.
pub const FLOW_MEMORY_BYTES: usize = 16 << 20;
/// Most concurrent flows by HTTP, and by gRPC, over all tenants. With [`FLOW_MEMORY_BYTES`] it bounds their memory.
pub const MAX_FLOWS: usize = 4;
/// Nanoseconds before a trace from which a flow searches for links to it: a consumer may begin to wait before its
/// message is sent.
pub const FLOW_LOOKBACK_NANOS: u64 = 3_600 * 1_000_000_000;
/// Nanoseconds after a trace of the cold tier up to which a flow searches. A search begins with the newest archives, and
/// would use up its requests before it reached those of the trace.
pub const COLD_FLOW_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// Sweeps over the columns of the map that sort their rows. The number is odd, so the last one follows the callers.
pub const MAP_SWEEPS: usize = 7;
/// Milliseconds that Jaeger's dependencies look back by default: a day, as in Jaeger.
pub const DEFAULT_DEPENDENCIES_LOOKBACK_MS: u64 = 24 * 3_600 * 1_000;
/// Milliseconds that a search through Jaeger's API may take with its traces. Grafana gives up after 30 s.
pub const JAEGER_TIMEOUT_MS: u64 = 25_000;
/// Milliseconds that a search for summaries may take. Jaeger UI gives up after 10 s, and would show no partial answer.
pub const JAEGER_SUMMARIES_TIMEOUT_MS: u64 = 9_000;
/// Percent of either time that finding the traces may take. The rest is left for reading them.
pub const JAEGER_FINDING_PERCENT: u32 = 70;
/// Nanoseconds that such a search looks back by default: two days, as in Jaeger.
pub const DEFAULT_JAEGER_LOOKBACK_NANOS: u64 = 2 * 24 * 3_600 * 1_000_000_000;
/// Traces of such a search by default, as in Jaeger.
pub const DEFAULT_JAEGER_TRACES: usize = 100;
/// Most traces of such a search, each of which is fetched: the most that the form of Jaeger UI allows.
pub const MAX_JAEGER_TRACES: usize = 1_500;
/// Bytes of a trace that are held while Jaeger's form of it is sent: about one piece. A larger trace is fetched twice.
pub const JAEGER_HELD_TRACE_BYTES: usize = 1 << 20;
/// Bytes of the distinct resources of a trace, with their JSON, that are held for the `processes` after its spans: some
/// thousand pods.
pub const MAX_JAEGER_PROCESSES_BYTES: usize = 4 << 20;

/// Milliseconds that a query through Tempo's API may take. Grafana gives up after 30 s, and would show no partial answer.
pub const TEMPO_TIMEOUT_MS: u64 = 25_000;
/// Most traces of a search through Tempo's API, which has no cursor: ten times what Traces Drilldown asks for at most.
pub const MAX_TEMPO_TRACES: usize = 10_000;
/// Traces that such a search asks the cluster for at once: Drilldown's lists take one round, and a stream of more begins
/// early.
pub const TEMPO_PAGE_TRACES: usize = 200;
/// Spans that such a search shows of each set by default, as in Tempo.
pub const DEFAULT_TEMPO_SPANS_PER_SET: usize = 3;
/// Exemplars of a query through Tempo's API by default, as in Tempo. Drilldown relies on the default.
pub const DEFAULT_TEMPO_EXEMPLARS: usize = 100;
/// Most bytes of the traces that a search by HTTP collects in memory, counted as protobuf: 400 traces with ten stack
/// traces each. A stream holds only one page.
pub const MAX_TEMPO_ANSWER_BYTES: usize = 32 << 20;
/// Largest message of Tempo's streams in bytes: the most that gRPC clients accept by default.
pub const MAX_TEMPO_MESSAGE_BYTES: usize = 4 << 20;
/// Spans of each of the newest traces whose values are listed, if a field has too many to list all.
pub const SPANS_OF_LISTED_VALUES: usize = 10;
/// Most reasons for missing data in one message, which Grafana shows in a line.
pub const MAX_NAMED_REASONS: usize = 3;

/// Default number of columns of a distribution: one per minute of an hour.
pub const DEFAULT_COLUMNS: u32 = 60;
/// Milliseconds for which later queries can use a sample. The queries of one page come sooner.
pub const SHARED_SAMPLE_MS: u64 = 30_000;
/// Most traces in all shared samples, of about 100 bytes each. One sample has up to 2,000.
pub const MAX_SHARED_TRACES: usize = 15_000;
/// Least page size of a search whose results must be filtered here, because the store cannot evaluate the selection.
pub const SELECTED_STEP_TRACES: usize = 200;
/// Traces whose spans one query reads at a time. The rest of the tenant's 16 concurrent queries stays free.
pub const TRACES_READ_AT_ONCE: usize = 4;
/// Bytes of one trace that a survey reads, plus at most a piece of about 1 MiB. A trace has no more bytes at its
/// decision.
pub const MAX_SURVEYED_TRACE_BYTES: usize = 5 << 20;
/// Longest key that is compared, in bytes. Keys of the semantic conventions are far shorter.
pub const MAX_SURVEYED_TEXT_BYTES: usize = 256;
/// Most distinct attributes of one trace that are compared. A trace of 1,000 spans has some 10,000, mostly ids.
pub const MAX_SURVEYED_TRACE_VALUES: usize = 20_000;
/// Most values that a comparison counts, of 64 bytes each, plus the text of values that occurred twice. Beyond the
/// limit it forgets the rarest values.
pub const MAX_TALLIED_VALUES: usize = 50_000;
/// Least difference between two shares that is reported.
pub const MIN_DIFFERENCE: f64 = 0.15;
/// Most traces whose spans are read for differences. Each takes about 2 ms.
pub const MAX_DIFFERENCE_READS: usize = 160;
/// Most selected traces among them. A share is then usually off by 11 points at most.
pub const SELECTED_READS: usize = 80;
/// Reads that are reserved for traces with many spans: one each for the root operations that most likely have a loop.
pub const LARGE_TRACE_READS: usize = 16;
/// Fewest equal calls of a trace that count as a loop. Retries are fewer.
pub const MIN_REPEATS: usize = 10;
/// Nanoseconds from which a loop is reported even if it takes less than a tenth of its trace, which may wait in a queue.
pub const NOTABLE_LOOP_NANOS: u64 = 100_000_000;
/// Most distinct calls of one trace that are counted, of up to some kilobytes each.
pub const MAX_SURVEYED_TRACE_CALLS: usize = 1_000;
/// Most attributes that are folded into the row of another. All attributes of one process would be dozens.
pub const MAX_FOLDED_ATTRIBUTES: usize = 5;
/// Most traces whose spans are held for the next query of a page: those of two pages. They are searched one by one.
pub const MAX_SHARED_SPAN_TRACES: usize = 2 * (MAX_FAILURES_READ + MAX_DIFFERENCE_READS);
/// Most bytes of these spans: enough for one page with traces of 20 KB.
pub const MAX_SHARED_SPAN_BYTES: usize = 4 << 20;
/// Most differences, root operations and loops in a response.
pub const MAX_DIFFERENCES: usize = 8;
/// Most failed traces per page whose spans are read to find the first failure.
pub const MAX_FAILURES_READ: usize = 50;

/// Traces that the doctor examines by default.
pub const DEFAULT_DOCTOR_TRACES: usize = 500;
/// Most traces that it examines: each is fetched on its own.
pub const MAX_DOCTOR_TRACES: usize = 5_000;
/// Nanoseconds that it looks back by default: 15 minutes.
pub const DEFAULT_DOCTOR_LOOKBACK_NANOS: u64 = 15 * 60 * 1_000_000_000;
/// Nanoseconds after which it takes a trace to have arrived: SDKs export within a minute, and may have to try again.
pub const DOCTOR_SETTLING_NANOS: u64 = 90 * 1_000_000_000;
/// Most spans of a trace that it examines. It holds 80 bytes of each for [`TRACES_READ_AT_ONCE`] traces, which is about
/// the memory of the largest outline.
pub const MAX_EXAMINED_SPANS: usize = 100_000;
/// Most distinct services and queues of such a trace, and most services whose calls are paired. Real systems have some
/// hundred.
pub const MAX_EXAMINED_NAMES: usize = 4_096;
/// Bytes of such a name that count, so that all names of a trace have at most 1 MiB.
pub const MAX_EXAMINED_NAME_BYTES: usize = 256;
/// Most childless client spans that it pairs, and most root server spans, of 72 bytes each: ten for each trace.
pub const MAX_LOOSE_ENDS: usize = 10 * MAX_DOCTOR_TRACES;
/// Most client spans that are compared with a server span, by peer and again by path. Those that end first are taken,
/// so that the work stays linear when many calls overlap.
pub const MAX_CALL_CANDIDATES: usize = 32;
/// Nanoseconds by which a server span may lie outside of its call and still be paired with it, because clocks differ.
pub const CALL_TOLERANCE_NANOS: u64 = 50_000_000;
/// Nanoseconds by which a server span may start outside of its parent without a warning. Synchronised clocks differ less.
pub const SKEW_TOLERANCE_NANOS: u64 = 10_000_000;
/// Fewest requests during which calls must begin traces of their own for `lost_context`. Fewer may meet a timer by chance.
pub const MIN_LOSING_REQUESTS: usize = 3;
/// Most spans of a finding from which the median skew is computed. More would hardly move it.
pub const MAX_SKEW_SAMPLES: usize = 1_000;
/// Most findings of one check, so that queues with generated names cannot fill the answer.
pub const MAX_FINDINGS_OF_A_CHECK: usize = 200;
/// Example spans of a finding.
pub const FINDING_EXAMPLES: usize = 3;
/// Most of the [`MAX_ANALYSES`] that the doctor may hold, because it takes seconds and the pages of traces need one too.
pub const MAX_LONG_ANALYSES: usize = 1;

/// The period that is explained by default.
pub const DEFAULT_EXPLAINED_PERIOD: std::time::Duration = std::time::Duration::from_secs(15 * 60);
/// Its time limit by default. Dropped traces take some seconds to find and to read.
pub const DEFAULT_EXPLAIN_TIMEOUT_MS: u64 = 30_000;
/// Traces of each period that an explanation reads. Half as many find the faults of recorded incidents.
pub const EXPLAINED_TRACES: usize = 500;
/// Links of each period that it follows to measure the waits in queues. They take the place of as many of those traces.
pub const MAX_FOLLOWED_LINKS: usize = 50;
/// Spans of all these traces: a few seconds of work.
pub const MAX_EXPLAINED_SPANS: usize = 1_000_000;
/// Spans of one of them. Each takes about 700 bytes while its trace is measured.
pub const MAX_EXPLAINED_TRACE_SPANS: usize = 20_000;
/// Measures of operations that it compares. An operation has about four.
pub const MAX_EXPLAINED_KEYS: usize = 5_000;
/// Bytes of its observations and trees at which it reads no more traces.
pub const MAX_RECORD_BYTES: usize = 24 << 20;
/// Values of one attribute of a service that it remembers, and the values that it tries as carriers of one cause.
pub const MAX_CARRIER_VALUES: usize = 200;
/// Bytes of all those values.
pub const MAX_CARRIER_BYTES: usize = 4 << 20;
/// Attributes of one request that it takes for its sender or its subject. Programs write two or three. Its operation of
/// GraphQL is taken even beyond this.
pub const MAX_REQUEST_TRAITS: usize = 8;
/// Causes of its answer.
pub const MAX_CAUSES: usize = 20;
/// Root operations of its answer: as many as a survey tells apart.
pub const MAX_EXPLAINED_ROOTS: usize = spandrel_model::limits::MAX_SURVEY_ROOTS;

/// The SQL statements that an explanation tells apart for one span name, and in all. Further ones are compared together,
/// so generated statements cannot use up its measures.
pub const MAX_EXPLAINED_STATEMENTS: (usize, usize) = (100, 400);

/// The statements and outside calls that an explanation lists. Nobody reads a longer table.
pub const MAX_CALL_GROUPS: usize = 200;

/// The attributes that a search shows for each trace. More do not fit on a screen.
pub const MAX_RESULT_COLUMNS: usize = 8;
/// Rows of its call tree.
pub const MAX_CALL_ROWS: usize = 500;

/// HTTP/2 window of a stream. The default of 64 KiB costs 0.6 us per span (measured).
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 window of a connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Connections per listener with the large windows: they can hold at most 64 MiB before credit admits it. A collector
/// uses one connection; further ones get the standard's 64 KiB.
pub const WIDE_CONNECTIONS: usize = 16;
/// Window of the connections beyond [`WIDE_CONNECTIONS`].
pub const NARROW_WINDOW_BYTES: u32 = 65_535;
/// Largest HTTP/2 frame of a connection with large windows: a message in a single frame is not copied.
pub const FRAME_BYTES: u32 = 1 << 20;
/// Largest HTTP/2 frame of the other connections: the standard's default.
pub const NARROW_FRAME_BYTES: u32 = 16_384;
/// Most concurrent streams per connection.
pub const MAX_CONCURRENT_STREAMS: u32 = 128;
/// Most concurrent connections of a listener for which no node decides, as during the start. Further ones wait.
pub const MAX_CONNECTIONS: u64 = 1_000;
/// Most bytes between two responses after which a connection without memory for large buffers stays open. Measured with
/// HTTP/2: it keeps 35 KiB after an export of this size, and 58 KiB after one of 60 kB.
pub const SMALL_REQUEST_BYTES: usize = 16 << 10;
/// Most bytes of the headers of one request.
pub const MAX_HEADER_BYTES: u32 = 32 << 10;
/// The same on the port for queries, where the address counts too and may be long.
pub const MAX_QUERY_HEADER_BYTES: u32 = MAX_HEADER_BYTES + (64 << 10);
/// Most headers of one HTTP/1 request.
pub const MAX_HEADERS: usize = 64;
/// Bytes that HTTP/1 buffers for each of the [`WIDE_CONNECTIONS`].
pub const HTTP1_BUFFER_BYTES: usize = 64 << 10;
/// The same for other connections: just enough for the headers. With 64 KiB, an idle one kept 130 KiB (measured).
pub const NARROW_HTTP1_BUFFER_BYTES: usize = MAX_HEADER_BYTES as usize;
/// Milliseconds in which a new connection must send its first bytes. A silent one would keep its place for ever.
pub const FIRST_BYTES_TIMEOUT_MS: u64 = 10_000;
/// Milliseconds between two checks for the first bytes.
pub const FIRST_BYTES_PAUSE_MS: u64 = 20;
/// Milliseconds after a request in which the headers of the next HTTP/1 request must arrive. Idle connections stay open
/// for as long: SDKs export every 5 to 60 s on one connection, and an export fails if the connection closes at that
/// moment.
pub const HEADER_TIMEOUT_MS: u64 = 90_000;
/// Milliseconds for which a client may send nothing of its request, or read nothing of its answer. The request then ends.
pub const STALL_MS: u64 = 30_000;
/// The same while memory is short. Longer than some repetitions of a lost packet, and as long as exports wait for credit.
pub const SHORT_STALL_MS: u64 = 5_000;
/// Milliseconds between two checks of a request that waits for its client.
pub const STALL_CHECK_MS: u64 = 500;
/// Most bytes of an answer that are handed to a connection at once, and that wait unsent in its socket. A slow client shows
/// its progress in such steps.
pub const SENT_FRAME_BYTES: usize = 64 << 10;
/// Idle seconds after which the operating system sends TCP keepalive probes.
pub const TCP_KEEPALIVE_S: u64 = 60;
/// Milliseconds for which the rest of an unwanted body is read, so that its sender reads the response: 64 MiB at 20
/// Mbit/s.
pub const UNREAD_BODY_MS: u64 = 30_000;
/// Seconds for which a browser may cache the response to a CORS preflight.
pub const PREFLIGHT_AGE_S: u64 = 3_600;
/// Milliseconds between HTTP/2 pings on a connection.
pub const KEEPALIVE_MS: u64 = 30_000;
/// Milliseconds that the answer to a ping may take.
pub const KEEPALIVE_TIMEOUT_MS: u64 = 20_000;
/// Milliseconds that open requests have to finish after shutdown began.
pub const DRAIN_MS: u64 = 15_000;
/// Milliseconds to wait after a failed accept (no file descriptors left), and between two attempts to get a place
/// for a connection.
pub const ACCEPT_PAUSE_MS: u64 = 50;

/// Longest path under which a proxy shows the pages, in bytes. Each page repeats it about ten times, and real ones have
/// a few dozen.
pub const MAX_PUBLIC_PATH_BYTES: usize = 256;

/// Largest gRPC request of the query service in bytes.
pub const MAX_QUERY_MESSAGE_BYTES: usize = 256 << 10;
/// Largest response that the client accepts, in bytes.
pub const MAX_CLIENT_ANSWER_BYTES: usize = 16 << 20;
/// Largest trace that the client holds in memory, in bytes. Late spans can make a trace larger, which is read in pieces.
pub const MAX_CLIENT_TRACE_BYTES: usize = 256 << 20;
/// Most bytes of one resource's spans, or of one trace of Jaeger, in a file. Their resource may come after them, so they
/// are in memory together.
pub const MAX_FILE_PIECE_BYTES: usize = 256 << 20;
/// Bytes at which a list of Zipkin's spans in a file is converted before its end. Parts of a span are joined within them.
pub const FILE_ZIPKIN_BYTES: usize = 16 << 20;
/// Most objects and arrays around the spans of a file. The known forms have up to three.
pub const MAX_FILE_WRAPPERS: usize = 8;
/// Most bytes of a field's name that the reader of files keeps. The known names have up to 17.
pub const MAX_FILE_NAME_BYTES: usize = 64;
/// Messages that wait in a stream of the query service.
pub const STREAM_QUEUE: usize = 4;

/// Largest request of MCP in bytes: a query far longer than agents write, and the description of the client.
pub const MAX_MCP_REQUEST_BYTES: usize = 32 << 10;
/// Milliseconds in which the body of such a request must arrive.
pub const MCP_BODY_MS: u64 = 10_000;
/// Largest response of MCP in bytes: a small part of the context of an agent.
pub const MAX_MCP_ANSWER_BYTES: usize = 20_000;
/// Bytes of it that are kept for the envelope, the notice, and the sentences about what is left out.
pub const MCP_RESERVED_BYTES: usize = 1_800;
/// Most bytes of a receipt, of the single fields together, or of one row in such a response, so that none fills it.
pub const MAX_MCP_PART_BYTES: usize = 3_000;
/// Most bytes of a row of an outline there. Only names make one that long, and the whole span has them too.
pub const MAX_MCP_OUTLINE_ROW_BYTES: usize = 800;
/// Most bytes of an id or a name from a request that its response repeats. A UUID has 36.
pub const MAX_MCP_NAME_BYTES: usize = 128;
/// Milliseconds for which clients may keep the list of tools, which changes only with an upgrade.
pub const MCP_LIST_LIFETIME_MS: u64 = 3_600_000;
/// Traces of a search by MCP without a limit: they fit with their failures and a span each.
pub const DEFAULT_MCP_TRACES: u64 = 10;
/// Most traces of such a search: more do not fit even without spans.
pub const MAX_MCP_TRACES: u64 = 50;
/// Most spans that it shows of each set: more do not fit into a row.
pub const MAX_MCP_SHOWN_SPANS: u64 = 10;
/// Most whole spans of a call by MCP, so that each has room for its usual attributes.
pub const MAX_MCP_SPANS: usize = 10;
/// Names that MCP lists without a limit: about as many keys of attributes as fit.
pub const DEFAULT_MCP_NAMES: u64 = 200;
/// Most names that it lists: more do not fit even if they are short.
pub const MAX_MCP_NAMES: u64 = 1_000;
/// Steps of a series by MCP without `step`: enough to see when something began.
pub const DEFAULT_MCP_STEPS: u64 = 20;
/// Most steps of such a series: an hour in minutes, whose times fit into `MAX_MCP_PART_BYTES`.
pub const MAX_MCP_STEPS: u64 = 60;
/// Exemplars of all series of such an answer: a few traces to go on with.
pub const MCP_EXEMPLARS: u64 = 5;

/// Most rows of an outline; further spans are only counted. A row has about 50 bytes in the response. A trace of 5 MB
/// has far fewer.
pub const MAX_OUTLINE_SPANS: usize = 250_000;
/// Bytes of the placeholders that wait for the end of their trace. Each node stores one, so only a client that sets their
/// attribute itself reaches this; further ones are taken for spans.
pub const MAX_HELD_PLACEHOLDER_BYTES: usize = 1 << 20;
/// A time that lies further behind the extent of its trace, in nanoseconds, is one that searches have replaced. These lie
/// at least a day behind their receipt. Half a day leaves room for late spans that the extent does not include.
pub const MAX_BEYOND_EXTENT_NANOS: u64 = spandrel_model::limits::MAX_TIME_AHEAD_NANOS / 2;
/// Shortest time without a span that a drawing folds, in nanoseconds. Shorter ones are mostly the errors of clocks.
pub const MIN_FOLDED_GAP_NANOS: i64 = 100_000_000;
/// Most distinct labels of calls in an outline, so that they take about 2 MB. Further calls show only their names.
pub const MAX_LABELS: usize = 10_000;
/// Bytes of such a label. More do not fit into a row.
pub const MAX_LABEL_BYTES: usize = 120;
/// Nanoseconds of an overlap that says nothing about order or clocks. Node's SDK gives starts in whole milliseconds.
pub const TIME_TOLERANCE_NANOS: i64 = 1_000_000;
/// Most gaps that a drawing folds: each needs room for its name.
pub const MAX_FOLDED_GAPS: usize = 8;
/// Bytes of a queue's name that an outline or a flow shows. Brokers allow up to 255.
pub const MAX_SHOWN_QUEUE_BYTES: usize = 256;
/// Most concurrent analyses of whole traces, over all tenants. Each takes a core for up to a second and some 100 bytes
/// per span.
pub const MAX_ANALYSES: usize = 2;
/// Milliseconds that a request waits for another analysis to end.
pub const ANALYSIS_WAIT_MS: u64 = 10_000;
/// Responses above this many bytes are compressed for other machines. Below it, sending is faster than compressing.
pub const GZIP_BYTES: usize = 64 << 10;
/// Bytes of a streamed text that are written and compressed at a time: few enough for a network thread.
pub const TEXT_PIECE_BYTES: usize = 64 << 10;
/// Most rows of a comparison, of about 300 bytes each. Traces reach this many only if span names contain ids.
pub const MAX_COMPARED_ROWS: usize = 20_000;
/// Most spans per request for full spans: those that a page shows beside the outline.
pub const MAX_WHOLE_SPANS: usize = 100;
/// Most spans that a text search in a trace returns.
pub const MAX_FOUND_SPANS: usize = 10_000;
/// The conditions that a search understands, as `SearchEnd.level` names them.
pub(crate) const SEARCH_LEVEL: u32 = 3;
/// Most bytes of an unknown path for which a browser gets a page. Every address in that page grows with the path's depth.
pub const MAX_UNKNOWN_PAGE_PATH_BYTES: usize = 1_024;

/// Other groups of failures whose reasons the query of a group excludes. A query has a limited size.
pub(crate) const MAX_EXCLUDED_GROUPS: usize = 8;
