//! Checks the requests of all formats against the services' limits, with texts of any length that are full of markup.

use serde_json::{Value, json};
use swarm_domain::cluster::notification::{Notification, NotificationItem};

use super::*;

const MARKUP: [&str; 8] =
    ["<!channel>", " @everyone", "`", "``` ", "</pre>&", "😀", "\"\\", "[a](b)"];

fn messages() -> impl Iterator<Item = Notification> {
    let sizes = [(1, 1), (10, 40), (60, 3), (200, 20), (900, 4)];
    MARKUP.into_iter().flat_map(move |markup| {
        sizes.into_iter().flat_map(move |(chars, count)| {
            let line: String = markup.chars().cycle().take(chars).collect();
            let lines = |first: &str| [vec![first.to_owned()], vec![line.clone(); count]].concat();
            let item = NotificationItem {
                summary: format!("{line}\r\nBcc: x"),
                findings: lines("the cause"),
                remedies: lines("the remedy"),
                task: "web.1".to_owned(),
                output: lines("the last line").into_iter().rev().collect(),
                ..NotificationItem::default()
            };
            [1, 20].map(|items| Notification {
                cluster_name: "prod".to_owned(),
                items: vec![item.clone(); items],
                ..Notification::default()
            })
        })
    })
}

/// Returns the request for each message, and checks that none has lost its most important lines.
fn requests(address: &str) -> impl Iterator<Item = (http::Request<bytes::Bytes>, Value)> {
    let address = AlertAddress::parse(address).unwrap();
    let AlertProtocol::Webhook(format) = address.protocol else { panic!("{address:?}") };
    messages().map(move |message| {
        let is_single = message.items.len() == 1;
        let request = formats::request(&address, format, &AlertPayload::Message(message)).unwrap();
        let text = format!("{} {}", request.uri(), std::str::from_utf8(request.body()).unwrap());
        let has_all =
            ["the cause", "the remedy", "the last line"].iter().all(|it| text.contains(it));
        assert!(text.contains("prod") && (has_all || !is_single), "{text}");
        let body = serde_json::from_slice(request.body()).unwrap_or_default();
        (request, body)
    })
}

#[test]
fn slack_gets_one_code_block_without_control_sequences() {
    for (_, body) in requests("slack+https://chat.test/x") {
        let text = body["text"].as_str().unwrap();
        assert!(text.encode_utf16().count() <= 4_000 && !text.contains(['<', '>']), "{text}");
        let parts = Vec::from_iter(text.split("```"));
        assert!(parts.len() == 3 && !parts[0].contains("@e") && parts[2].is_empty(), "{text}");
    }
}

#[test]
fn discord_gets_at_most_2000_characters_and_may_mention_nobody() {
    for (request, body) in requests("discord+https://chat.test/1/x/slack?thread_id=2") {
        assert_eq!(request.uri(), "https://chat.test/1/x?thread_id=2&wait=true");
        let text = body["content"].as_str().unwrap();
        assert!(text.encode_utf16().count() <= 2_000 && text.matches("```").count() == 2, "{text}");
        assert_eq!(body["allowed_mentions"], json!({"parse": []}));
    }
}

#[test]
fn teams_gets_a_card_of_at_most_28_kb_without_markdown() {
    for (request, body) in requests("teams+https://chat.test/x") {
        assert!(request.body().len() * 2 <= 28_000);
        assert_eq!(body["attachments"][0]["content"]["type"], "AdaptiveCard");
        let text = body.to_string();
        assert_eq!(text.matches("\"text\":").count(), text.matches("\"TextRun\"").count());
    }
}

#[test]
fn telegram_gets_at_most_4096_characters_in_two_tags() {
    for (_, body) in requests("telegram+https://chat.test/bot1:x/sendMessage?chat_id=%40ops") {
        assert_eq!(body["chat_id"], "@ops");
        let parts = Vec::from_iter(body["text"].as_str().unwrap().split(['<', '>']));
        let ["", "b", title, "/b", "\n", "pre", rest, "/pre", ""] = parts[..] else {
            panic!("{body}")
        };
        let text = format!("{title}\n{rest}")
            .replace("&lt;", "<")
            .replace("&gt;", ">")
            .replace("&amp;", "&");
        assert!(text.encode_utf16().count() <= 4_096 && !title.contains("@e"), "{text}");
    }
}

#[test]
fn ntfy_gets_no_attachment_and_no_parameter_from_a_title() {
    for (request, _) in requests("https://:token@ntfy.test/topic?priority=max") {
        assert!(request.body().len() < 4_096);
        assert_eq!(request.headers()["authorization"], "Basic OnRva2Vu");
        let uri = request.uri().to_string();
        let title = uri.strip_prefix("https://ntfy.test/topic?priority=max&title=").unwrap();
        assert!(!title.contains('&') && !title.contains("%0A"), "{title}");
    }
}

#[test]
fn the_text_for_unknown_chat_services_has_no_output_and_no_mention() {
    for (_, body) in requests("https://chat.test/x") {
        let text = body["text"].as_str().unwrap();
        assert!(["last line", "@e", "<", "\n"].iter().all(|it| !text.contains(it)), "{text}");
    }
}

/// Nothing is timed: quadratic work would take minutes.
#[test]
fn texts_as_long_as_a_line_of_output_are_left_out_in_linear_time() {
    for markup in MARKUP {
        let line = markup.repeat(swarm_domain::task::log_lines::MAX_LINE_BYTES / markup.len());
        let (findings, output) = (vec![line.clone()], vec![line.clone()]);
        let item = NotificationItem { summary: line, findings, output, ..Default::default() };
        let message = Notification { items: vec![item], ..Notification::default() };
        let payload = AlertPayload::Message(message);
        for scheme in ["slack", "discord", "teams", "ntfy"] {
            let address = AlertAddress::parse(&format!("{scheme}+https://chat.test/x")).unwrap();
            let AlertProtocol::Webhook(format) = address.protocol else { panic!("{address:?}") };
            assert!(formats::request(&address, format, &payload).unwrap().body().len() < 4_000);
        }
    }
}
