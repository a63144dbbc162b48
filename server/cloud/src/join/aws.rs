//! `provider=aws`: the running EC2 instances that have a tag.

mod credentials;
mod metadata;
mod request;
mod settings;

use std::time::Duration;

use roxmltree::Document;
use tribune_base::rng::Rng;
use tribune_io::{clock, entropy};

use self::credentials::Credentials;
use self::metadata::Metadata;
use self::request::{below, form, send, sign, text};
use self::settings::Settings;
use super::{PAGES_MAX, Provider};

pub(super) const KEYS: [&str; 7] = [
    "region",
    "addr_type",
    "endpoint",
    "service",
    "access_key_id",
    "secret_access_key",
    "session_token",
];
pub(super) const SECRET_KEYS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];

pub(super) fn check(provider: &Provider) -> Result<(), String> {
    let [id, secret, token] = SECRET_KEYS.map(|it| provider.get(it).is_some());
    let problem = if id != secret || token && !id {
        "access_key_id and secret_access_key belong together, and session_token needs both"
    } else if provider.get("service").is_some_and(|it| it != "ec2") {
        "only service=ec2 is supported"
    } else if provider.get("endpoint").is_some_and(|it| it.contains('@')) {
        "endpoint must not contain credentials"
    } else if address_path(provider).is_none() {
        "addr_type must be private_v4, public_v4 or public_v6"
    } else {
        return provider.get("region").map_or(Ok(()), check_region);
    };
    Err(problem.to_owned())
}

pub(super) async fn addresses(provider: &Provider) -> Result<Vec<String>, String> {
    let settings = &Settings::load();
    let mut metadata = Metadata::new(settings);
    let named = provider.get("region").map(str::to_owned);
    let region = match named.or_else(|| settings.region()) {
        Some(region) => region,
        None => metadata
            .get("placement/region")
            .await
            .map_err(|it| { let profile = settings.profile_name();
format!("the region is unknown, so set region= or AWS_REGION. No file has a profile {profile} with a region. {it}") })?,
    };
    check_region(&region)?;
    let credentials = Credentials::find(provider, settings, &region, &mut metadata).await?;
    let url = settings.endpoint(provider.get("endpoint"), "ec2", &region);
    let [key, value] = ["tag_key", "tag_value"].map(|it| provider.get(it).unwrap_or_default());
    let (tag, path) = (format!("tag:{key}"), address_path(provider).unwrap_or_default());
    let (mut found, mut count, mut next) = (Vec::new(), 0, String::new());
    for _ in 0..PAGES_MAX {
        // EC2 may filter after it has made a page, so `MaxResults` would cost many requests in a large account.
        let body = form(&[
            ("Action", "DescribeInstances"),
            ("Version", "2016-11-15"),
            ("Filter.1.Name", &tag),
            ("Filter.1.Value.1", value),
            ("Filter.2.Name", "instance-state-name"),
            ("Filter.2.Value.1", "running"),
            ("NextToken", &next),
        ]);
        let page = describe(settings, &url, &body, &region, &credentials).await?;
        let page =
            Document::parse(&page).map_err(|it| format!("{url} answers with invalid XML: {it}"))?;
        for instance in
            below(page.root(), "DescribeInstancesResponse/reservationSet/item/instancesSet/item")
        {
            count += 1;
            found
                .extend(below(instance, path).iter().filter_map(|it| it.text()).map(str::to_owned));
        }
        next = text(page.root_element(), "nextToken").unwrap_or_default();
        if next.is_empty() {
            break;
        }
    }
    match count {
        _ if !found.is_empty() => Ok(found),
        _ if !next.is_empty() => Err(format!("the first {PAGES_MAX} pages have no address")),
        0 => Err(format!("no running instance in {region} has the tag {key}={value}")),
        _ => Err(format!("none of the {count} instances has an address of this addr_type")),
    }
}

/// Returns a page of instances. Many machines that start together are throttled, so their pauses are random.
async fn describe(
    settings: &Settings,
    url: &str,
    body: &str,
    region: &str,
    credentials: &Credentials,
) -> Result<String, String> {
    let mut rng = Rng::new(u64::from_le_bytes(entropy::secret()));
    let mut pauses = [250, 500, 1_000, 2_000].map(Duration::from_millis).into_iter();
    loop {
        let headers = sign(url, body, region, credentials, clock::wall())?;
        let refusal = match send(settings, "POST", url, headers, body).await {
            Ok(page) => return Ok(page),
            Err(refusal) => refusal,
        };
        if let Some(pause) = pauses.next().filter(|_| refusal.is_transient()) {
            tokio::time::sleep(rng.jitter(pause)).await;
            continue;
        }
        let advice = if refusal.is_denial() {
            ", and need the permission ec2:DescribeInstances"
        } else {
            ""
        };
        let Credentials { id, secret, token, source } = credentials;
        let refusal = refusal.without(&[&id.0, &secret.0, token.as_ref().map_or("", |it| &it.0)]);
        return Err(format!("{refusal}. The credentials are from {source}{advice}"));
    }
}

/// Where an instance has the wanted addresses.
fn address_path(provider: &Provider) -> Option<&'static str> {
    match provider.get("addr_type").unwrap_or("private_v4") {
        "private_v4" => Some("privateIpAddress"),
        "public_v4" => Some("ipAddress"),
        "public_v6" => Some("networkInterfaceSet/item/ipv6AddressesSet/item/ipv6Address"),
        _ => None,
    }
}

/// The region becomes a part of a host name.
fn check_region(region: &str) -> Result<(), String> {
    let is_name =
        region.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-');
    is_name.then_some(()).ok_or_else(|| "the region is no name such as eu-west-1".to_owned())
}
