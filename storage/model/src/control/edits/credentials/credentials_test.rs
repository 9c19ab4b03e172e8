use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use proptest::prelude::*;
use prost::Message;

use super::super::test_support::{
    array, attribute, edit, map, pair, request, shop, shop_key, shown, span, text,
};
use crate::edits::{Edited, RuleEngine, RulesFile};
use crate::otlp::{CHANGED_KEY, ChangeReason};

/// Texts by the rule that finds their credentials, which stand between `«` and `»`.
const SECRET_TEXTS: [(ChangeReason, &str); 6] = [
    (
        ChangeReason::SecretHeader,
        r#"curl -H 'Authorization: Bearer «abc»' -H "Cookie: «a=1; b=2»" host
           sent Proxy-Authorization: Basic «YW5uOng=» twice
           return character(s) in header value: '«k-1\n»', Illegal header value b'«Bearer k\n»'
           map[Accept:[*/*] Authorization:[«Basic YW5u»]]
           Authorization: «Digest user="ann", response="6629"»
           refused Bearer «eyJhbGci.eyJzdWIi.c2ln0», try again
           {"authorization": ["«Bearer x»", "«y»"], "accept": ["*/*"]}"#,
    ),
    (
        ChangeReason::SecretParameter,
        r#"access_token=«at-90f3»&page=2
           sig=«a%2Fb»&se=2027
           https://a.example/now?city=Oslo&api_key=«ak-27»#top
           /f.pdf?X-Amz-Expires=3600&X-Amz-Credential=«AK%2F1»&X-Amz-Security-Token=«IQo»&X-Amz-Signature=«5d41»
           /back#id_token=«e.y.j»&state=1
           /go?to=https%3A%2F%2Fa%2F%3Ftoken%3D«abc»%26page%3D2&b=1
           /in?user%5Bpassword%5D=«x»&user%5Bname%5D=ann
           /maps?key=«AIzaSyA1234567890abcdefghij»&q=x
           /callback?state=1&code=«4%2F0AX4XfWh7Yb3kQ9zLm2»&scope=email
           code=«9f8e7d6c5b4a39281706»&state=1
           /in?next=%2Fcb%3Fcode%3D«SplxlOBeZQQYbYS6WxSbIA»%26a%3D1&code_verifier=«x»&oauth_verifier=«y»&client_assertion=«z»
           REDISCLI_AUTH=«x» redis-cli ping
           /cart;jsessionid=«1A53»
           Max retries with url: /a?token=«ü1» (Caused by X('/b?token=«x»'))
           {"url":"/a?token=«x»","next":"/a?token="}"#,
    ),
    (
        ChangeReason::SecretConnection,
        r#"postgres://shop:«w1nter»@db.example/shop
           cannot reach redis://:«p@ss»@cache:6379
           smtp://ann@mail.example:«x»@host
           s3://AKIA1:«a/b+c»@bucket/file
           https://x-access-token:«ghs_1»@git.example/a.git
           https://«ghp_0123456789abcdefghijklmn»@git.example/a.git
           Server=db;User Id=sa;Password=«a b&c»;Encrypt=true
           Driver=x;PWD=«{a;b}»;UID=sa
           jdbc:sqlserver://db;user=sa;password=«@dm1n»
           jdbc:oracle:thin:scott/«tiger»@db:1521/x
           shop:«x:y»@tcp(db:3306)/shop
           host=db password=«x» dbname=shop
           host=db password='«a \' b»' dbname=shop
           cache:6379,password=«password»,ssl=True
           PGPASSWORD=«secret» psql"#,
    ),
    (
        ChangeReason::SecretArgument,
        r#"server --db-password=«a;b&c» --port=8080
           server --password «x» --token "«a b»" --api-key --verbose
           java -Djavax.net.ssl.keyStorePassword=«x» -jar a.jar
           curl -sS -u bob:«x» https://a.example; mysql -h db -p«secret» shop | redis-cli -a '«x»' ping
           sshpass -p «x» ssh -p 22 host mysqldump -p'«a b»' shop
           docker login -u ann -p «x» && curl https://a.example/login --user=ann:«y»
           Command '['/usr/bin/mysql', '-uroot', '-p«password»', 'shop']' returned non-zero exit status 1.
           {"argv": "[\"redis-cli\", \"-a\", \"«a b»\", \"ping\"]"}
           openssl rsa -passin «pass:x» -in a.pem
           curl -sSu ann:"«a b»" h; mariadb.exe -p«x»; curl --oauth2-bearer «x» h
           curl -b id=«x» -u ann:«y» -b jar.txt h; mysqladmin -p«secret» password «new»
           kubectl exec mysql -- redis-cli -a «x»; echo -n «'x'» | docker login -u ann --password-stdin
           sshpass -p «x» ssh db 'cd /srv; mysql -p«secret» shop' && curl 'https://a.example/login' -u ann:«y»
           docker exec mysql sh -c "su -c 'mysql -p«x» shop'" cmd="redis-cli -a «y»"
           login didn't work: mysql -p«x» shop
           AUTH «hunter2»
           HELLO 3 AUTH default «hunter2» SETNAME a
           CONFIG SET requirepass «hunter2»
           ["server", "--password", "«x»", "--port"]"#,
    ),
    (
        ChangeReason::SecretAttribute,
        r#"{"user": "ann", "password": "«a\"b»", "max_tokens": 7, "clientSecret":"«x»"}
           {"body": "{\"password\":\"«a\\\"b»\",\"n\":1}"}
           {'api_key': '«x»', 'password': «1234», 'token': 7}
           {User:ann Password:«hunter2»}
           X-Api-Key: «k-123456»
           password: «plain»
           <user>ann</user><password>«a b»</password><wsse:Password Type="text">«x»</wsse:Password>
           [(b'authorization', b'«Basic YW5u»'), ('x-api-key', '«k»'), ('accept', '*/*')]
           {"name":"DB_PASSWORD","value":"«x»"}
           rejected eyJhbGciOiJIUzI1NiJ9.eyJ«zdWIiOiIxIn0.c2lnbmF0dXJl» at 7
           /webhooks/stripe/sk_live_«0123456789abcdefghij»
           using sk-proj-«0123456789abcdefghij» and ghp_«0123456789abcdefghij»
           /services/T«0000/B0000/abcdefghijklmnopqrstuvwx»?a=1
           https://discord.com/api/webhooks/«1234/0123456789abcdefghij0123456789abcdefghij0123456789abcdefghij»
           /bot«123456:AAabcdefghijklmnopqrstuvwxyz-123456»/getMe
           bad -----BEGIN RSA PRIVATE KEY-----«\nMIIE\n»-----END RSA PRIVATE KEY----- in a.pem
           {"password": "«cut off»"#,
    ),
    (
        ChangeReason::SecretSql,
        r#"SELECT 1 FROM users WHERE name = 'ann' AND u."password" = '«it''s»' LIMIT 1
           UPDATE users SET password_hash=crypt('«x»', salt), api_key = N'«y»', note = 'z'
           SELECT 1 FROM sessions WHERE token IN ('«a»', '«b»') AND id = 7
           INSERT INTO t (a, `password`, b) VALUES (f(1, 2), '«x»', 'y'), ('),(', md5('«z»'), 3), (?, $2, ?), (1, «42», 3)
           failed: insert into t("token") values('«x»') returning id
           CREATE USER 'ann'@'%' IDENTIFIED WITH mysql_native_password BY '«x»'
           ALTER USER ann IDENTIFIED BY «tiger»;
           ALTER ROLE ann WITH ENCRYPTED PASSWORD '«x»' VALID UNTIL 'infinity'
           PRAGMA key = '«x»'
           SET PASSWORD FOR 'ann'@'%' = '«x»'"#,
    ),
];

const HARMLESS_TEXTS: &str = r#"/list?page_token=abc123&nextToken=abc123&key=user:17&max_tokens=7&design=x&keyword=a
    https://shop.example:8080/users/ann@mail.example?to=bob@mail.example
    ssh://git@git.example/a.git and mailto:ann@mail.example
    https://a.example/?sig=REDACTED&token=
    at run (file:///app/node_modules/@fastify/otel/index.js:17:3)
    payment authorization failed: invalid token: expired
    failed to get secret: secret "db" not found
    SyntaxError: Unexpected token '<' in auth::Token::new
    the bearer of this order is identified by name
    GET token:123456 password:reset:42
    arn:aws:secretsmanager:eu-west-1:1:secret:db-AbC123
    SELECT password, token FROM users u JOIN t ON u.token=t1.token WHERE password = ? OR password=$1 OR password=:p OR password=@p0
    UPDATE users SET password=%(password)s, token=%s WHERE id = 'a'
    INSERT INTO users (name, password) VALUES ('ann', ?)
    token = get_token(user1); connect(password=password); log("token=" + token)
    psql --no-password shop --password-file /run/a
    {"has_password": true, "token": null, "secret": {"name": "db"}, "input_tokens": "17"}
    authorization: permission denied for bob
    cookie: named cookie not present
    password: must be at least 8 characters
    AUTH cache
    find /var/lib/mysql -print; docker run --name mysql -p3306:3306 image
    /services/TransactionService/getAllTransactionsOfCustomer /api/webhooks/17/deliveries/4bf92f3577b34da6a3ce929d0e0e4736
    the header value is too long
    /orders?code=SUMMER-SALE-2027-EUROPE&country_code=de&error_code=e1234567890123456789x
    login failed | ssh -p 22 host
    task-proj-0123456789abcdefghij
    mysql -u ann -p shop; curl -u ann https://a.example
    /list?after=eyJpZCI6MTIzNDU2Nzg5MCwidCI6MX0 in pod spandrel-rollout-1a2b3c4d-x7k2p
    SELECT 1 FROM t WHERE kind IN ('token', 'card')
    PWD=/srv/shop"#;

fn remove(rules: &str, request: &[u8]) -> Option<Edited> {
    RuleEngine::new(RulesFile::parse(rules).unwrap()).remove_credentials(
        request,
        &shop(),
        &mut |_, _| {},
    )
}

fn only_span(request: &[u8]) -> Span {
    let mut data = TracesData::decode(request).unwrap();
    data.resource_spans[0].scope_spans[0].spans.remove(0)
}

fn of_attributes(attributes: Vec<KeyValue>) -> Vec<u8> {
    request(Vec::new(), span(attributes)).encode_to_vec()
}

/// The span as the built-in rules and then the rules of a file leave it.
fn stored_span(rules: &str, sent: Vec<u8>) -> Span {
    let cleaned = remove(rules, &sent).map_or(sent, |edited| edited.request);
    assert!(
        remove(rules, &cleaned).is_none(),
        "removed twice: {:?}",
        only_span(&cleaned)
    );
    only_span(
        &edit(rules, &cleaned)
            .unwrap()
            .map_or(cleaned, |edited| edited.request),
    )
}

fn stored(rules: &str, attributes: Vec<KeyValue>) -> String {
    let mut attributes = stored_span(rules, of_attributes(attributes)).attributes;
    attributes.retain(|attribute| attribute.key != CHANGED_KEY);
    shown(&attributes).join(" ")
}

/// A text of [`SECRET_TEXTS`] as it is sent, and as it is stored.
fn sent_and_stored(line: &str) -> (String, String) {
    let parts = line.trim().split(['«', '»']).enumerate();
    let stored = parts.map(|(position, part)| if position % 2 == 0 { part } else { "***" });
    (line.trim().replace(['«', '»'], ""), stored.collect())
}

#[test]
fn credentials_in_texts_are_replaced_and_counted_by_their_rule() {
    let mut wrong = Vec::new();
    for (rule, lines) in SECRET_TEXTS {
        for line in lines.lines() {
            let (sent, expected) = sent_and_stored(line);
            let sent = vec![attribute("note", sent)];
            let changed = remove("", &of_attributes(sent.clone())).map(|edited| edited.changed);
            let count = changed.unwrap_or_default().count(rule);
            let stored = stored("", sent);
            if stored != format!("note={expected}") || count != line.matches('«').count() as u64 {
                wrong.push(format!("{stored} with {count} of {rule:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn exempting_every_key_is_warned_of() {
    let warnings = RulesFile::parse("- {key: '*', do: keep}")
        .unwrap()
        .warnings();
    assert!(
        warnings[0].contains("credentials are stored"),
        "{warnings:?}"
    );
}

#[test]
fn a_request_with_harmless_values_is_not_copied() {
    let texts = HARMLESS_TEXTS
        .lines()
        .map(|line| attribute("note", line.trim()));
    let keys = "gen_ai.usage.input_tokens gen_ai.request.max_tokens llm.token_count.total gen_ai.token.type nextPageToken \
                time_to_first_token app.order.id commit.hash cache.key db.redis.key aws.s3.key session.id password.length \
                http.request.header.idempotency-key http.response.header.www-authenticate code.function.signature bypass";
    let others = [
        pair("user.has_password", Any::BoolValue(true)),
        attribute("user.has_password", "false"),
        pair("token", Any::IntValue(7)),
    ];
    let keys = keys.split(' ').map(|key| attribute(key, "a1b2c3d4"));
    let changed = texts
        .chain(keys)
        .chain(others)
        .filter_map(|attribute| remove("", &of_attributes(vec![attribute])));
    let changed: Vec<_> = changed
        .map(|edited| shown(&only_span(&edited.request).attributes))
        .collect();
    assert!(changed.is_empty(), "{changed:#?}");
}

#[test]
fn the_whole_value_of_a_secret_key_is_replaced() {
    let headers = "http.request.header.authorization http.request.header.proxy_authorization http.request.header.cookie \
                   http.response.header.set-cookie http.request.header.x_api_key http.request.header.x-hub-signature-256 \
                   rpc.grpc.request.metadata.x-auth-token rpc.request.metadata.auth-bin http.request.header.x-honeycomb-team";
    let attributes = "password db.password DB_PASS user.newPassword2 client_secret aws.secretAccessKey refresh_token apiKey jwt STRIPE_KEY";
    for (rule, keys) in [("secret_header", headers), ("secret_attribute", attributes)] {
        for key in keys.split(' ') {
            let sent = vec![
                attribute(key, "a b"),
                pair(key, array(vec![text("a"), text("b")])),
            ];
            let expected = [
                format!("{key}=***"),
                format!("{key}=[*** ***]"),
                format!("{CHANGED_KEY}={rule}"),
            ];
            assert_eq!(
                shown(&stored_span("", of_attributes(sent)).attributes),
                expected
            );
        }
    }
}

#[test]
fn maps_numbers_and_lists_of_arguments_are_covered() {
    let user = map(vec![
        attribute("name", "ann"),
        pair("password", Any::IntValue(1234)),
    ]);
    let arguments = [
        "a.js",
        "--password",
        "x y",
        "--token",
        "--db-password=a b",
        "--db=pg://u:p@h",
        "--port",
        "80",
    ];
    let sent = vec![
        pair("users", array(vec![user])),
        pair("credentials", map(vec![attribute("id", "x")])),
        pair(
            "headers",
            map(vec![attribute("x-auth", "x"), attribute("host", "h")]),
        ),
        pair("process.command_args", array(arguments.map(text).to_vec())),
    ];
    assert_eq!(
        stored("", sent),
        "users=[{name=ann password=***}] credentials={id=***} headers={x-auth=*** host=h} \
         process.command_args=[a.js --password *** --token --db-password=*** --db=pg://u:***@h --port 80]"
    );
}

#[test]
fn programs_give_their_short_options_a_meaning_in_arrays_too() {
    for line in [
        "/usr/bin/mysql|-uroot|-p«a b»|shop",
        "mysql|-p|shop",
        "redis-cli|config|set|requirepass|«x»",
        "sh|-c|curl h \\\n -u ann:«x»",
        "mysql|-p«secret»|shop",
        "login|-password|«x»",
        "curl|-u|ann:«a b»|https://a.example",
        "redis-cli|-h|cache|-a|«a b»|ping",
        "sshpass|-p|«x»|ssh|-p|22",
        "ssh|-p|22|--token=«x»",
    ] {
        let (sent, expected) = sent_and_stored(line);
        let arguments = pair("args", array(sent.split('|').map(text).collect()));
        let expected = format!("args=[{}]", expected.replace('|', " "));
        assert_eq!(stored("", vec![arguments]), expected);
    }
}

/// SQLAlchemy puts the values of a failed statement into its exception, and other libraries record them if told to.
#[test]
fn the_parameters_that_a_statement_binds_to_secret_columns_are_replaced() {
    for statement in [
        "INSERT INTO users (name, \"password\", note) VALUES (concat(?, 'a?'), crypt(?, salt), ?) RETURNING id",
        "insert into t(name,api_key,note) values(%s,%s,%s) on conflict (name) do nothing",
        "UPDATE users SET note = $3::text, password = md5($2) WHERE name = $1",
        "SELECT token FROM t WHERE name = @p0 AND t.token LIKE @p1 LIMIT @p2",
        "CREATE USER ? IDENTIFIED BY ? COMMENT ?",
    ] {
        let values = "('ann', '«a, b)»', 'z')";
        for rows in [values.to_owned(), format!("[{values}, {values}]")] {
            let message = format!("failed\n[SQL: {statement}]\n[parameters: {rows}]\n('a', 'b')");
            let (sent, expected) = sent_and_stored(&message.repeat(2));
            assert_eq!(
                stored("", vec![attribute("e", sent)]),
                format!("e={expected}")
            );
        }
        let sent = vec![
            attribute("db.query.parameter.0", "ann"),
            attribute("db.query.parameter.1", "x"),
            attribute("db.statement", statement),
            attribute("db.statement.parameters", sent_and_stored(values).0),
            pair(
                "db.postgresql.values",
                array(["ann", "x", "z"].map(text).to_vec()),
            ),
        ];
        let expected = format!(
            "db.query.parameter.0=ann db.query.parameter.1=*** db.statement={statement} \
             db.statement.parameters=('ann', '***', 'z') db.postgresql.values=[ann *** z]"
        );
        assert_eq!(stored("", sent), expected);
    }
    let sent = vec![
        attribute("db.query.text", "SET a = @p0, pwd = @p1"),
        attribute("db.query.parameter.@p0", "a"),
        attribute("db.query.parameter.@p1", "x"),
    ];
    assert!(stored("", sent).ends_with("@p0=a db.query.parameter.@p1=***"));
}

#[test]
fn every_part_of_a_request_is_covered() {
    const ADDRESS: &str = "GET /a?token=hush";
    let attributes = || vec![attribute("url.full", ADDRESS)];
    let sent = Span {
        name: ADDRESS.to_owned(),
        events: vec![Event {
            name: ADDRESS.to_owned(),
            attributes: attributes(),
            ..Event::default()
        }],
        links: vec![Link {
            attributes: attributes(),
            ..Link::default()
        }],
        status: Some(Status {
            code: 2,
            message: ADDRESS.to_owned(),
        }),
        ..span(attributes())
    };
    let mut sent = request(attributes(), sent);
    sent.resource_spans[0].scope_spans[0].scope = Some(InstrumentationScope {
        attributes: attributes(),
        ..InstrumentationScope::default()
    });
    let edited = remove("", &sent.encode_to_vec()).unwrap();
    let stored = format!("{:?}", TracesData::decode(&*edited.request).unwrap());
    assert!(!stored.contains("hush"), "{stored}");
    assert_eq!(stored.matches("GET /a?token=***").count(), 8);
    assert_eq!(stored.matches("secret_parameter").count(), 3);
    assert_eq!(edited.changed.total(), 8);
}

#[test]
fn only_a_rule_that_keeps_or_hashes_a_key_goes_before_the_built_in_rules() {
    let hash = shop_key().hash(b"x");
    for (rules, expected) in [
        (
            "{key: password, do: keep}",
            "password=x db={url=pg://u:***@h}",
        ),
        (
            "{key: db.url, do: keep}",
            "password=*** db={url=pg://u:hush@h}",
        ),
        ("{key: '*', do: keep}", "password=x db={url=pg://u:hush@h}"),
        (
            "{key: '*', do: keep, services: [other]}",
            "password=*** db={url=pg://u:***@h}",
        ),
        (
            "{key: '*', do: keep, tenants: [other]}",
            "password=*** db={url=pg://u:***@h}",
        ),
        (
            "{key: '*', do: allow}",
            "password=*** db={url=pg://u:***@h}",
        ),
        (
            "{key: password, do: keyed_hash}",
            &format!("password={hash} db={{url=pg://u:***@h}}"),
        ),
        (
            "{key: password, do: {rename: a}}",
            "a=*** db={url=pg://u:***@h}",
        ),
        (
            "{key: db.url, do: {truncate: 9}}",
            "password=*** db={url=pg://u:**}",
        ),
    ] {
        let sent = vec![
            attribute("password", "x"),
            pair("db", map(vec![attribute("url", "pg://u:hush@h")])),
        ];
        assert_eq!(stored(&format!("- {rules}"), sent), expected, "{rules}");
    }
}

#[test]
fn a_rule_masks_or_keeps_the_name_of_a_span() {
    for (rules, name, earlier_name) in [
        ("{name: {mask: ann}}", "GET /***/17?sig=***", None),
        ("{name: keep}", "GET /ann/17?sig=x", None),
        (
            "{key: '*', do: keep}, {key: '*', do: {mask: ann}}",
            "GET /ann/17?sig=***",
            None,
        ),
        (
            "{name: template}, {name: {mask: ann}}",
            "GET /***/{}?sig=***",
            Some("GET /***/17?sig=***"),
        ),
    ] {
        let sent = Span {
            name: "GET /ann/17?sig=x".to_owned(),
            ..span(Vec::new())
        };
        let stored = stored_span(
            &format!("[{rules}]"),
            request(Vec::new(), sent).encode_to_vec(),
        );
        let earlier = stored
            .attributes
            .iter()
            .find(|attribute| attribute.key == "spandrel.name");
        assert_eq!(stored.name, name);
        assert_eq!(
            earlier,
            earlier_name
                .map(|name| attribute("spandrel.name", name))
                .as_ref()
        );
    }
}

/// A search that reads the rest of the text for each candidate would take hours for these.
#[test]
fn texts_that_consist_of_candidates_are_edited_and_at_most_doubled() {
    let pieces = [
        "@",
        "key",
        "pwd=",
        "pwd=?&",
        "Token:(",
        "token: ",
        "pwd,",
        "(pwd)values(",
        "pwd='",
        "://a:1/@",
        "a://@",
        "?key=.",
        "<pwd>",
        "<a:pwd ",
        "--pwd -",
        "pwd=x ",
        "pwd=***,",
        "Cookie:***,a=",
        "bearer (",
        "identified with ",
        ";pwd={",
        "'pwd':{",
        "curl ",
        "curl -u ",
        "curl a=\"\"",
        "/webhooks/",
        "echo | --password-stdin ",
        "mysql '",
        "[SQL: pwd",
        "[SQL: pwd=?]\n[parameters: (",
    ];
    for piece in pieces {
        let sent = of_attributes(vec![attribute("note", piece.repeat(400_000 / piece.len()))]);
        let stored = remove("", &sent).map_or(sent.len(), |edited| edited.request.len());
        assert!(stored <= 2 * sent.len(), "{piece}");
    }
}

/// Each row made the search go through all secret columns again.
#[test]
fn a_statement_with_many_secret_columns_and_rows_is_read_once() {
    let (columns, rows) = ("pwd,".repeat(200_000), "(?),".repeat(200_000));
    let sent = vec![
        attribute(
            "db.statement",
            format!("INSERT INTO t ({columns}) VALUES {rows}"),
        ),
        attribute("db.query.parameter.199999", "x"),
    ];
    assert!(stored("", sent).ends_with("199999=***"));
}

proptest! {
    /// Texts are cut by SDKs, and bytes are damaged by anybody.
    #[test]
    fn spliced_texts_stay_valid_and_damaged_requests_cause_no_panic(
        cuts in proptest::collection::vec(any::<(prop::sample::Index, u8)>(), 1..8),
        (place, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let all: Vec<char> = SECRET_TEXTS.iter().flat_map(|(_, lines)| lines.chars()).collect();
        let pieces = cuts.iter().flat_map(|(start, len)| all[start.index(all.len())..].iter().take(usize::from(len % 40)));
        let spliced: String = pieces.filter(|letter| **letter != '«').collect();
        let mut sent = of_attributes(vec![attribute("note", &spliced), pair("list", array(vec![text(&spliced)]))]);
        if let Some(edited) = remove("", &sent) {
            prop_assert_eq!(only_span(&edited.request).attributes.len(), 3);
        }
        *place.get_mut(&mut sent) = byte;
        if let Some(edited) = remove("", &sent) {
            prop_assert!(TracesData::decode(&*sent).is_err() || TracesData::decode(&*edited.request).is_ok());
        }
    }
}
