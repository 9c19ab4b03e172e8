//! The limits of the domain, each with its unit and reason.

/// Longest attribute value that is stored whole, in bytes: enough for a stack trace with its causes, an SQL statement
/// or a JSON body. Longer values, status messages and event names are cut at a character boundary.
pub const MAX_ATTRIBUTE_VALUE_BYTES: usize = 64 << 10;
/// The values of a span that is too large are halved down to this length, in bytes: a shorter value says nothing.
pub const MIN_CUT_VALUE_BYTES: usize = 64;
/// A span that is still too large then keeps this many attributes, and so does each of its events and links: the default
/// limit of the SDKs.
pub const MIN_CUT_ATTRIBUTES: usize = 128;
/// Longest attribute key in bytes: keys become columns and dictionary entries. Longer ones are cut at a character
/// boundary.
pub const MAX_ATTRIBUTE_KEY_BYTES: usize = 1_024;
/// Most attribute rules: each prefix rule is checked against each attribute.
pub const MAX_ATTRIBUTE_RULES: usize = 256;
/// Most attribute rules with a mask: each may take `MAX_MASK_BYTES`, and reads every value that it matches.
pub const MAX_MASK_RULES: usize = 32;
/// Greatest value of the limit `index_keys`. A node keeps the keys within it in memory, each in about 100 bytes.
pub const MAX_INDEX_KEYS: u64 = 10_000;
/// Memory of the compiled pattern of a mask in bytes: enough for about twenty classes such as `\w` over all of Unicode.
pub const MAX_MASK_BYTES: usize = 1 << 20;
/// A span time further ahead of the node's clock than this is invalid (24 h in nanoseconds).
pub const MAX_TIME_AHEAD_NANOS: u64 = 24 * 3_600 * 1_000_000_000;
/// Nanoseconds for which a step still gains spans after its end: SDKs export every 5 s, and a Collector may batch again.
pub const EXPORT_DELAY_NANOS: u64 = 10 * 1_000_000_000;
/// A span time before 2000-01-01T00:00:00Z is invalid (nanoseconds since 1970): no tracing system is that old.
pub const MIN_TIME_NANOS: u64 = 946_684_800 * 1_000_000_000;
/// A span time after 2200-01-01T00:00:00Z is invalid (nanoseconds since 1970). The value is less than a thousand
/// times `MIN_TIME_NANOS`, so that the size of a number reveals its unit.
pub const MAX_TIME_NANOS: u64 = 7_258_118_400 * 1_000_000_000;
/// Most attributes of a span, an event, a link, a resource or a scope; the first ones are kept. Instrumentations of
/// language models write two for each message of a conversation, and its result after them. Only the node that receives
/// a span applies this limit: stored spans with any number are read.
pub const MAX_SPAN_ATTRIBUTES: usize = 1_000;
/// Most events of a span, the default of the SDKs; exceptions are kept before others, then the first ones.
pub const MAX_SPAN_EVENTS: usize = 128;
/// Most links of a span, the default of the SDKs.
pub const MAX_SPAN_LINKS: usize = 128;
/// Deepest nesting of arrays and maps in an attribute value. prost stops at 100 nested messages.
pub const MAX_VALUE_DEPTH: usize = 16;
/// Longest span name and service name in bytes: they become index terms and symbols. Longer ones are cut at a
/// character boundary.
pub const MAX_NAME_BYTES: usize = 1_024;
/// Most spans of a trace; beyond it the trace is decided and the rest streamed by that decision.
pub const MAX_TRACE_SPANS: u32 = 100_000;
/// Most bytes of a trace's spans.
pub const MAX_TRACE_BYTES: u64 = 5_000_000;
/// Largest span in bytes as stored, with its resource, its scope and their schema URLs: half of the largest message
/// between nodes, so that any span can be replicated, even one that does not compress. It holds for a single node
/// too, which may become a cluster.
pub const MAX_SPAN_BYTES: usize = 512 * 1_024;
/// Largest resource and largest scope in bytes as stored: with both at the limit, a span still has room below
/// `MAX_SPAN_BYTES`. The values of a larger one are halved until it fits.
pub const MAX_CONTEXT_BYTES: usize = 192 * 1_024;
/// A request's resources and scopes, each pair counted whole, may take this many bytes as stored, plus
/// `REQUEST_CONTEXTS_RATIO` times the size of the request. Without the limit, one large resource with thousands of
/// scopes would cost the journal and the blocks thousands of times the bytes that were sent.
pub const REQUEST_CONTEXTS_BYTES: usize = 1 << 20;
/// See `REQUEST_CONTEXTS_BYTES`: an average of eight scopes per resource is always accepted.
pub const REQUEST_CONTEXTS_RATIO: usize = 8;
/// Distinct span classes that a summary names before it is marked truncated.
pub const MAX_SUMMARY_CLASSES: usize = 96;
/// So many of the `MAX_SUMMARY_CLASSES` are reserved for services that the summary does not name yet, so that it
/// names every service of a trace, even when one service has more operations than fit.
pub const RESERVED_SERVICE_CLASSES: usize = 16;
/// Distinct values of the standard keys that a summary names before it is marked truncated.
pub const MAX_SUMMARY_ATTRIBUTES: usize = 64;
/// Distinct values of all added keys that a summary names: at most 16 KiB of text. A key with a value that does not
/// fit is not listed for the trace, so a search for it reads the spans.
pub const MAX_ADDED_VALUES: usize = 64;
/// So many of the `MAX_ADDED_VALUES` may belong to one key, so that a key with very many values leaves room for others.
pub const MAX_VALUES_OF_ADDED_KEY: usize = 16;
/// Most keys of the search index: an entry has one bit for each.
pub const MAX_SEARCH_INDEX_KEYS: usize = 64;
/// Longest key of the search index in bytes: it is a part of each term. Names of the semantic conventions stay below 64.
pub const MAX_SEARCH_INDEX_KEY_BYTES: usize = 256;
/// Most elements of an array value that the index and policies see; a search reads all of them from the span.
pub const MAX_LISTED_VALUES: usize = 64;
/// Longest indexed value in bytes: a longer one of a standard key is cut and the summary is marked truncated; an
/// added key is not listed for the trace.
pub const MAX_INDEXED_VALUE_BYTES: usize = 256;
/// Most separators in the text of an attribute condition at which its key may also end: each is one more lookup.
pub const MAX_LONGER_KEYS: usize = 8;
/// Most parts of a dotted key that a message is searched for before it is read: more would rule out hardly any more.
pub const MAX_KEY_NEEDLES: usize = 3;
/// Most texts of a pattern such as `a|b` that are looked up one by one; a pattern with more is looked up by its key.
pub const MAX_PATTERN_LITERALS: usize = 64;
/// Most matched spans that a search returns per trace.
pub const MAX_MATCHED_SPANS: usize = 20;
/// Most columns of a survey. With 48 rows each, their counts take 90 KiB.
pub const MAX_SURVEY_COLUMNS: u32 = 120;
/// Selected traces in the sample of a survey, and as many others: a share among them is known to a few percent.
pub const SURVEY_SAMPLE_TRACES: usize = 1_000;
/// Root operations that such a sample tells apart. With the longest names they fill 400 KiB of a message between nodes.
pub const MAX_SURVEY_ROOTS: usize = 200;
/// Only a selected trace adds a root operation beyond so many, so that a rare failure finds room among many operations.
pub const MAX_UNSELECTED_ROOTS: usize = 128;
/// Longest value that is compared, and the part of a message or statement that is grouped, in bytes. Most statements of
/// an ORM fit; longer values are stack traces and bodies.
pub const MAX_SURVEYED_VALUE_BYTES: usize = 1_024;
/// Outcomes that a survey tells apart: keeps and drops of two whole sets of policies.
pub const MAX_SURVEY_OUTCOMES: usize = 4 * MAX_POLICIES;
/// Example traces of each outcome.
pub const OUTCOME_EXAMPLES: usize = 3;
/// Filters of a query that a search checks on the classes of each trace. Further ones rule out few traces, and the spans
/// decide anyway.
pub const MAX_PLANNED_FILTERS: usize = 8;
/// Most sets of spans that a result shows of one trace: `by` can make one for each span.
pub const MAX_RESULT_SPANSETS: usize = 100;
/// Most spans that a result shows of one trace, in all its sets together: ten times what Grafana asks for at most.
pub const MAX_RESULT_SPANS: usize = 1_000;
/// Bytes of the values that a result shows of one trace: a value of a resource may be repeated for each span.
pub const MAX_RESULT_VALUE_BYTES: usize = 512 << 10;
/// Most traces of one page of a search.
pub const MAX_SEARCH_LIMIT: usize = 1_000;
/// Longest TraceQL query in bytes, as in Tempo. Grafana writes all values of a variable into one, such as 3,000 pods.
pub const MAX_QUERY_BYTES: usize = 128 << 10;
/// Longest TraceQL of a policy in bytes. Every node compiles the policy file.
pub const MAX_POLICY_QUERY_BYTES: usize = 8 << 10;
/// Deepest nesting of parentheses and operators in a query: parser, printer and evaluator recurse this deep. A chain of
/// `&&` or of `||` in a filter is one level.
pub const MAX_QUERY_DEPTH: usize = 32;
/// Most conditions and arithmetic operators in all filters of a query: each is evaluated on every span.
pub const MAX_QUERY_CONDITIONS: usize = 512;
/// Most filters, stages and operations on series in a query: each is a pass over a trace or over all samples, and a
/// chain of them is as deep as it is long.
pub const MAX_QUERY_STAGES: usize = 128;
/// Most regular expressions of a query: each may take twice `MAX_REGEX_BYTES`, 16 MiB in total at worst.
pub const MAX_QUERY_PATTERNS: usize = 32;
/// Compiled bytes that a long regular expression of a query may take instead, for each byte of its text. A letter takes
/// about 32, and a list of host names with unescaped dots about 100. The longest query so takes twice 16 MiB more at worst.
pub const PATTERN_BYTES_PER_BYTE: usize = 128;
/// Bytes of a text after which a regular expression checks whether its query was stopped. An expression with ten thousand
/// active states takes some tens of milliseconds for them.
pub const UNCHECKED_PATTERN_BYTES: usize = 1 << 10;
/// Depth, stages and regular expressions of a query from another node may be this many times the limits above: it also
/// has the native conditions, and the printer adds parentheses.
pub const PEER_QUERY_FACTOR: usize = 5;
/// Most conditions of a query from another node: a native one has several readings, and each value up to four stored
/// forms.
pub const MAX_PEER_QUERY_CONDITIONS: usize = 32_768;
/// Longest query from another node in bytes: all native conditions at their greatest length, in several readings, with
/// every character escaped.
pub const MAX_PEER_QUERY_BYTES: usize = 8 << 20;
/// Most fields of one `by`: each is a part of the key of every series.
pub const MAX_BY_FIELDS: usize = 8;
/// Most fields of all `select` stages of a query: each is returned with every span.
pub const MAX_SELECTED_FIELDS: usize = 64;
/// Most quantiles of `quantile_over_time`: each multiplies the number of series.
pub const MAX_QUANTILES: usize = 16;
/// Most metrics functions in a query: each is a scan of the spans.
pub const MAX_QUERY_AGGREGATIONS: usize = 8;
/// Greatest count of `topk`, `bottomk` and `compare`: no chart shows more.
pub const MAX_TOP_SERIES: usize = 1_000;
/// Most tenants of a cluster.
pub const MAX_TENANTS: usize = 10_000;
/// Largest policy file, and largest Collector file to import, in bytes: it is replicated whole with the settings.
pub const MAX_POLICY_BYTES: usize = 256 * 1_024;
/// Deepest YAML of a policy file: eight nested policies take two levels each, and their fields some more.
pub const MAX_POLICY_YAML_DEPTH: usize = 32;
/// Most YAML nodes that the aliases of a policy file may expand to: a few nested aliases could make millions.
pub const MAX_POLICY_ALIAS_EVENTS: usize = 10_000;
/// Deepest nesting of policies (`and` in `composite` in ...); evaluation recurses this deep.
pub const MAX_POLICY_DEPTH: usize = 8;
/// Most linked traces that one failed trace keeps in each direction: as many as a span has links.
pub const MAX_FLOW_TRACES: u64 = 128;
/// Most links between a failed trace and one that it keeps.
pub const MAX_FLOW_HOPS: u64 = 8;
/// Shortest `flows.max_wait` in milliseconds: nodes tell each other of failed traces once a second.
pub const MIN_FLOW_WAIT_MS: u64 = 5_000;
/// Longest `flows.max_wait` in milliseconds: a linked keep makes a restart replay the journal from its first span.
pub const MAX_FLOW_WAIT_MS: u64 = 3_600_000;
/// Most linked traces that a node asks for in a second: each takes a lookup in the journal and a commit.
pub const MAX_FLOW_TRACES_PER_SECOND: u64 = 500;
/// Most top-level policies of a file.
pub const MAX_POLICIES: usize = 128;
/// Most distinct conditions on spans and tiers of a policy file: one bit each of `policy::LeafBits`.
pub const MAX_POLICY_LEAVES: usize = 128;
/// Most attribute keys that the TraceQL of a policy file reads, with those of the maps that may contain them (`a` and
/// `a.b` for `a.b.c`): the scanner numbers the keys of several files with 16 bits.
pub const MAX_POLICY_FILTER_KEYS: usize = 1_024;
/// Most rate limits of a policy file: a decision records the level of each one that it read.
pub const MAX_POLICY_LIMITERS: usize = 64;
/// Most `dynamic` policies of a policy file: each has a table of `COUNTED_SAMPLING_KEYS` on every node.
pub const MAX_DYNAMIC_POLICIES: usize = 8;
/// Most `attributes` of a `dynamic` policy: the values of all share the room of `MAX_KEYED_VALUES`.
pub const MAX_DYNAMIC_ATTRIBUTES: usize = 4;
/// Most different `attributes` of all `dynamic` policies of a file: a key names its attribute in four bits.
pub const MAX_DYNAMIC_KEYS: usize = 15;
/// Most distinct values of those attributes that count for a trace: its entry holds four bytes for each.
pub const MAX_KEYED_VALUES: usize = 16;
/// Keys whose frequency a `dynamic` policy knows, for all tenants together. They take 256 KiB.
pub const COUNTED_SAMPLING_KEYS: usize = 32_768;
/// The number of keys that all keys without a count are treated as. It is large enough that new operations are kept, and
/// small enough that ids in span names leave the limit to the operations that are really rare.
pub const NEW_KEYS_COUNT_AS: u64 = 16;
/// Most entries of one list in a policy file (`values`, `status_codes`, sub-policies).
pub const MAX_POLICY_VALUES: usize = 1_000;
/// Longest policy name in bytes: it is a metric label.
pub const MAX_POLICY_NAME_BYTES: usize = 128;
/// Most regular expressions of a policy file: each may take twice `MAX_REGEX_BYTES`, 64 MiB in total at worst.
pub const MAX_POLICY_REGEXES: usize = 128;
/// Memory of one compiled regular expression in bytes, and as much again for its lazily built automaton.
pub const MAX_REGEX_BYTES: usize = 256 * 1_024;
/// Deepest nesting of groups in a regular expression: its parser recurses.
pub const MAX_REGEX_DEPTH: u32 = 50;
/// Shortest wait before a decision, in milliseconds: the spans of one trace do not arrive closer together.
pub const MIN_DECISION_MS: u64 = 10;
/// Bytes of the keys that a `dynamic` policy or the budgets know, for which a dry run takes credit.
pub const KEY_TABLE_BYTES: usize = 256 * 1_024;
/// Pairs of a resource and a scope that a node remembers as paid for, in equal parts for the tenants with a budget. Each takes
/// at most 16 bytes.
pub const PAID_CONTEXTS: usize = 32_768;
/// The least number of those that it remembers for one tenant.
pub const LEAST_PAID_CONTEXTS: usize = 1_024;
/// Examples that a dry run gives of the traces that would be gained or lost: enough to open a few.
pub const DRY_RUN_EXAMPLES: usize = 10;
/// Most operations that a dry run lists as lost: with the longest names they take 200 KiB.
pub const MAX_LOST_OPERATIONS: usize = 100;
/// Longest wait before a decision, in milliseconds: an hour, the default recovery window of the journal.
pub const MAX_DECISION_MS: u64 = 3_600_000;
/// Highest rate of a limit, per second (spans, traces or bytes): keeps fixed-point levels far from overflow.
pub const MAX_POLICY_RATE: u64 = 1_000_000_000_000;
/// Most services whose samplers are answered without a token. With names of the greatest length, the list still fits
/// into one document of the settings (256 KiB).
pub const MAX_ALLOWED_SAMPLERS: usize = 768;
/// Longest name of such a service in bytes: as that which a sampler may send.
pub const MAX_ALLOWED_SERVICE_BYTES: usize = 256;
/// Largest file for sign-in by a proxy in bytes: about two thousand groups. Nodes parse it again as settings change.
pub const MAX_SIGN_IN_FILE_BYTES: usize = 128 << 10;
/// Most secrets of proxies: an old and a new one for each of four proxies.
pub const MAX_PROXY_SECRETS: usize = 8;
/// Shortest secret of a proxy in bytes: 128 bits in hexadecimal digits. A shorter one might be guessed.
pub const MIN_PROXY_SECRET_BYTES: usize = 32;
/// Longest name of a user in bytes: more than an e-mail address may have.
pub const MAX_USER_NAME_BYTES: usize = 256;
/// Largest file of links from spans in bytes: about a hundred links. A node parses it for each trace page.
pub const MAX_SPAN_LINKS_FILE_BYTES: usize = 32 << 10;
/// Longest template of such a link in bytes: half of the request line that common proxies accept.
pub const MAX_SPAN_LINK_URL_BYTES: usize = 4 << 10;
/// Longest name of such a link: it fits on one line of a span's details.
pub const MAX_SPAN_LINK_NAME_CHARACTERS: usize = 40;
/// Most escapes of one placeholder: each can double the length of a value, and the known tools need two.
pub const MAX_SPAN_LINK_ESCAPES: usize = 3;
/// The time that a link adds before a start and after an end, because logs often get their time from a collector.
pub const DEFAULT_SPAN_LINK_MARGIN_MS: u64 = 60_000;
/// Longest such margin: enough for logs that are written in a wrong time zone.
pub const MAX_SPAN_LINK_MARGIN_HOURS: u64 = 24;
/// Service name of spans whose resource has none: the fallback that the OpenTelemetry resource conventions define.
pub const UNKNOWN_SERVICE: &str = "unknown_service";

/// One part in this many of the credit pool is left to requests that are being stored, to open traces and to queries. In
/// the smallest pool (64 MiB) one query (4 MiB) fits into it. It is less than a tenth, so that traces are decided early
/// (from 80 %) and sampling is tightened (from 90 %) before requests wait.
pub const RESERVED_CREDIT_SHARE: u64 = 14;
/// A request queues for at most one part in this many of the credit pool, 8 MiB of the smallest. So much becomes free
/// when traces are decided early. A larger need would hold up all other requests.
pub const MAX_QUEUED_SHARE: u64 = 8;
/// Requests that wait while a part of them is in memory hold at most one part in this many of the credit pool.
pub const MAX_EXPANDING_SHARE: u64 = 2;
/// Most requests that wait for credit for the same purpose. With exports of half a megabyte, more than this would wait
/// longer than their clients do.
pub const MAX_CREDIT_QUEUE: usize = 1_024;

/// Without a step, a range is divided into about so many: a few pixels each in a chart.
pub const DEFAULT_STEPS: u64 = 240;
/// Most samples of one series, as in Prometheus: a week in minutes, and more than a screen has pixels.
pub const MAX_STEPS: usize = 11_000;
/// Most series of a query, before filters too. No chart shows more.
pub const MAX_SERIES: usize = 10_000;
/// Most values or keys whose cost is known one by one. Beyond them the smaller half becomes one sum, so that a field with a
/// value for each span takes about 1 MB besides its labels.
pub const MAX_COST_ROWS: usize = 10_000;
/// Memory in bytes for the resources that a report of cost has met: 30,000 by service, or 2,000 by key. Beyond it they are
/// forgotten, and one that comes again counts again.
pub const MAX_COST_CONTEXT_BYTES: usize = 4 << 20;
/// Most series times steps of a query: 8 MB of counts on each node, and about 40 MB of JSON.
pub const MAX_SAMPLES: usize = 1_000_000;
/// Memory of the label values of all series of an aggregation in bytes: 400 for each of `MAX_SERIES`.
pub const MAX_LABEL_BYTES: usize = 4 << 20;
/// Most buckets, of 16 bytes each, from which an aggregation computes quantiles: 200 series of 240 steps whose values
/// spread over three orders of magnitude.
pub const MAX_QUANTILE_BUCKETS: usize = 2_000_000;
/// Most exemplars of an answer: ten times what Grafana asks for.
pub const MAX_EXEMPLARS: usize = 1_000;
/// So many series offer an exemplar for each part of the range, so that one is left after `topk` or a filter.
pub const EXEMPLAR_CANDIDATES: usize = 16;
/// Memory in bytes of one pass of `topk` or `bottomk` over more series than an answer may have: some 300,000 short values.
/// Growing lists may double it for a moment.
pub const MAX_RANKING_BYTES: usize = 16 << 20;
/// Memory of the counts of `compare` in bytes. Beyond it, the rarest values and attributes are dropped.
pub const MAX_COMPARE_BYTES: usize = 8 << 20;
/// `compare` keeps at least so many values of an attribute for each side while its memory lasts: a value that every
/// 256th span has is never dropped.
pub const MAX_COMPARED_VALUES: usize = 256;
/// `compare` keeps at least so many attributes for each side while its memory lasts: more than the semantic
/// conventions give the spans of one system.
pub const MAX_COMPARED_ATTRIBUTES: usize = 512;
/// Longest text that `compare` tells from others, in bytes: it becomes a label.
pub const MAX_COMPARED_VALUE_BYTES: usize = 256;
/// Longest encoding of the sums of one aggregation in bytes. The limits above keep it shorter.
pub const MAX_ACCUMULATOR_ENCODING_BYTES: usize = 64 << 20;

/// Shortest retention in seconds: one time bucket of block files (1 h).
pub const MIN_RETENTION_SECONDS: u64 = 3_600;
/// Longest retention in seconds: ten years; a longer one is likely a typing error.
pub const MAX_RETENTION_SECONDS: u64 = 315_360_000;
/// A step of a clock by more nanoseconds than this is a leap: a day, which is more than any mistake about a time zone.
pub const LEAP_NANOS: u64 = 86_400_000_000_000;
/// Earlier revisions of its store that a cluster recognises. They take 2 kB in each change of a manifest.
pub const KNOWN_REVISIONS: usize = 100;
/// Most bytes of the URL of a cold store: far more than a path or a bucket with its endpoint takes.
pub const MAX_STORE_URL_BYTES: usize = 2_048;
/// Most restores that last at a time: every node compares each of them with its catalogue.
pub const MAX_RESTORES: usize = 64;
/// Most holder records in the replicated state, one per (shard, bucket, term): a week of hourly buckets for all
/// 4096 shards, with room for changed terms. At about 100 bytes each in memory.
pub const MAX_HOLDERS: usize = 1_048_576;
/// Most replicas of a shard: beyond 7, one more delays acknowledgements more than it protects.
pub const MAX_REPLICATION: u8 = 7;
/// Indexed traces that a node examines for each millisecond of a survey's timeout. They take less than a tenth of it.
pub const EXAMINED_TRACES_PER_MS: u64 = 200;
/// Most erased traces that a cluster remembers. Every node has their ids in memory, and the settings take 3.5 MB more.
pub const MAX_ERASED_TRACES: usize = 100_000;
/// Most traces that one request erases: their list must fit in a document of the settings.
pub const MAX_LISTED_TRACES: usize = 5_000;
/// Bytes of a list of erased traces for its ids and names: a document of the settings, less the other fields.
pub const MAX_ERASED_LIST_BYTES: usize = 260_000;
/// Most names of erased traces that a cluster remembers: about 6 MB of the settings.
pub const MAX_ERASED_NAMES: usize = 250_000;
/// Names that a list may have beyond that: those of a usual trace.
pub const SPARE_ERASED_NAMES: usize = 100;
/// Most lists of erased traces that a cluster remembers. They share the number of documents with tokens and tenants.
pub const MAX_ERASED_LISTS: usize = 1_000;
/// The least time for which a cluster remembers an erased trace, in nanoseconds: longer than collectors repeat an export.
pub const ERASURE_MEMORY_NANOS: u64 = 86_400_000_000_000;

/// Seconds of its rate that a limit lets through at once.
pub const BATCH_SECONDS: u64 = 35;
