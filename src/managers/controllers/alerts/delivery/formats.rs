//! The HTTP request that each service expects. Every text may come from users, so none is sent where it would be markup.

use bytes::Bytes;
use http::{Request, header};
use serde_json::{Map, Value, json};
use swarm_domain::cluster::alert_address::{AlertAddress, WebhookFormat};
use swarm_domain::cluster::notification::{AlertPayload, Notification, NotificationItem};
use swarm_domain::text::{base64, hex, url};
use swarm_env::crypto;

use super::text::{body, headline, status, title};

/// Slack splits a longer text into several messages, which would break the code block.
const SLACK_MAX_CHARS: usize = 4_000;
const DISCORD_MAX_CHARS: usize = 2_000;
/// Discord's flag `SUPPRESS_EMBEDS`, without which it would fetch the links in a log.
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;
/// Teams accepts 28 KB and may count in UTF-16. The rest is for the title and the envelope.
const TEAMS_MAX_BODY_BYTES: usize = 12_000;
/// Telegram counts the text after it has parsed the markup.
const TELEGRAM_MAX_CHARS: usize = 4_096;
/// ntfy turns a body of 4,096 bytes or more into an attachment.
const NTFY_MAX_BYTES: usize = 4_000;
const ZERO_WIDTH_SPACE: char = '\u{200b}';

pub(super) fn request(
    address: &AlertAddress,
    format: WebhookFormat,
    payload: &AlertPayload,
) -> http::Result<Request<Bytes>> {
    let mut request = Request::get(&address.uri);
    if let Some((user, password)) = &address.login {
        let login = base64::encode(format!("{user}:{password}").as_bytes());
        request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
    }
    let AlertPayload::Message(message) = payload else { return request.body(Bytes::new()) };
    request = request.method(http::Method::POST);
    let content = match format {
        WebhookFormat::Json => alertmanager(message),
        WebhookFormat::Slack => slack(message),
        WebhookFormat::Teams => teams(message),
        WebhookFormat::Telegram => telegram(address, message),
        WebhookFormat::Discord => {
            // Without `wait`, Discord reports no error for a message that it drops. `/slack` would expect Slack's format.
            request = request
                .uri(with_defaults(address, &[("wait", "true")]).replacen("/slack?", "?", 1));
            discord(message)
        }
        WebhookFormat::Ntfy => {
            let is_urgent = message.items.iter().any(|it| it.is_critical && it.ended.is_none());
            let priority = if is_urgent { "high" } else { "default" };
            return request
                .uri(with_defaults(address, &[("title", &title(message)), ("priority", priority)]))
                .header(header::CONTENT_TYPE, "text/plain; charset=utf-8")
                .body(body(message, NTFY_MAX_BYTES, str::len).into());
        }
    };
    request.header(header::CONTENT_TYPE, "application/json").body(content.to_string().into())
}

/// Returns the URL with the query parameters that it does not have already.
fn with_defaults(address: &AlertAddress, parameters: &[(&str, &str)]) -> String {
    let missing = parameters.iter().filter(|(name, _)| address.parameter(name).is_none());
    missing.fold(address.uri.to_string(), |uri, (name, value)| {
        let separator = if uri.contains('?') { '&' } else { '?' };
        format!("{uri}{separator}{name}={}", url::escape(value))
    })
}

/// The length in UTF-16, which is at least the number of characters.
fn length(text: &str) -> usize {
    text.encode_utf16().count()
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// For text outside of a code block, where Telegram and Slack's imitators take any `@name` for a mention.
fn without_mentions(text: &str) -> String {
    text.replace('@', &format!("@{ZERO_WIDTH_SPACE}"))
}

/// Keeps a text from ending a code block.
fn without_fences(text: &str) -> String {
    text.replace("``", &format!("`{ZERO_WIDTH_SPACE}`"))
}

fn slack(message: &Notification) -> Value {
    fn escape(text: &str) -> String {
        escape_html(&without_fences(text))
    }
    let title = escape(&without_mentions(&title(message)));
    let text = |body: &str| format!("{title}\n```\n{}\n```", escape(body));
    let body = body(message, SLACK_MAX_CHARS - length(&text("")), |it| length(&escape(it)));
    json!({"text": text(&body), "unfurl_links": false, "unfurl_media": false})
}

fn discord(message: &Notification) -> Value {
    let escape = |it: char| "\\*_~`|[]<>@".contains(it).then_some('\\').into_iter().chain([it]);
    let title: String = title(message).chars().flat_map(escape).collect();
    let text = |body: &str| format!("**{title}**\n```\n{}\n```", without_fences(body));
    let body =
        body(message, DISCORD_MAX_CHARS - length(&text("")), |it| length(&without_fences(it)));
    json!({"content": text(&body), "allowed_mentions": {"parse": []}, "flags": DISCORD_SUPPRESS_EMBEDS})
}

/// An Adaptive Card. A `TextRun` has no Markdown, and a mention would need an entity in the card.
fn teams(message: &Notification) -> Value {
    fn block(text: &str) -> Value {
        json!({"type": "RichTextBlock", "spacing": "none", "inlines": [{"type": "TextRun", "text": text}]})
    }
    let mut heading = block(&title(message));
    heading["inlines"][0]["weight"] = "bolder".into();
    let mut blocks = vec![heading];
    for paragraph in
        body(message, TEAMS_MAX_BODY_BYTES, |it| block(it).to_string().len()).split("\n\n")
    {
        blocks.push(
            json!({"type": "Container", "items": Vec::from_iter(paragraph.lines().map(block))}),
        );
    }
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": {"width": "Full"},
        "body": blocks,
    });
    let kind = "application/vnd.microsoft.card.adaptive";
    json!({"type": "message", "attachments": [{"contentType": kind, "contentUrl": null, "content": card}]})
}

fn telegram(address: &AlertAddress, message: &Notification) -> Value {
    let title = without_mentions(&title(message));
    let body = body(message, TELEGRAM_MAX_CHARS - length(&title) - 1, length);
    json!({
        "chat_id": address.parameter("chat_id"),
        "text": format!("<b>{}</b>\n<pre>{}</pre>", escape_html(&title), escape_html(&body)),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": true},
    })
}

/// The format of Prometheus Alertmanager and Grafana. The additional `text` is for chat services whose markup is unknown, so it
/// has no output of a task.
fn alertmanager(message: &Notification) -> Value {
    let alerts = Vec::from_iter(message.items.iter().map(|it| alertmanager_alert(message, it)));
    let common = |field: &str| -> Map<String, Value> {
        let first =
            alerts.first().and_then(|it| it[field].as_object()).cloned().unwrap_or_default();
        first
            .into_iter()
            .filter(|(name, value)| alerts.iter().all(|it| it[field][name] == *value))
            .collect()
    };
    let text = match message.items.as_slice() {
        [only] if only.object.is_some() => format!("[{}] {}", status(message), headline(only)),
        _ => escape_html(&without_mentions(&title(message))),
    };
    json!({
        "version": "4",
        "receiver": "swarm",
        "status": status(message),
        "text": text,
        "groupKey": message.alert,
        "groupLabels": {"alertname": message.alert},
        "commonLabels": common("labels"),
        "commonAnnotations": common("annotations"),
        "externalURL": "",
        "truncatedAlerts": 0,
        "alerts": alerts,
    })
}

fn alertmanager_alert(message: &Notification, item: &NotificationItem) -> Value {
    let mut labels = item.labels.clone();
    labels.extend([("alertname", message.alert.clone()), ("cluster", message.cluster_id.clone())]);
    let mut annotations = json!({"summary": item.summary});
    for (name, lines) in
        [("description", &item.findings), ("remedy", &item.remedies), ("output", &item.output)]
    {
        if !lines.is_empty() {
            annotations[name] = lines.join("\n").into();
        }
    }
    json!({
        "status": status(message),
        "labels": labels,
        "annotations": annotations,
        "startsAt": item.since.to_string(),
        "endsAt": item.ended.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |at| at.to_string()),
        "generatorURL": "",
        "fingerprint": hex::encode(&crypto::digest(item.identity.as_bytes())[..8]),
    })
}
