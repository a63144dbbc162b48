//! The function `timestamp`, with Go's layouts. The time is in UTC.

use chrono::{DateTime, Datelike as _, Timelike as _, Utc};
use gotmpl::Value;

use super::value::string;
use super::{Outcome, Run, texts, unfit};

pub(super) fn timestamp(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let now = DateTime::from_timestamp_millis(run.now.cast_signed()).unwrap_or_default();
    Ok(string(match texts(args)?[..] {
        [] => format(now, "2006-01-02T15:04:05Z07:00"),
        ["unix"] => now.timestamp().to_string(),
        [layout] => format(now, layout),
        _ => return Err(unfit(args)),
    }))
}

/// A layout shows how 2 January 2006, 15:04:05, would be written.
fn format(now: DateTime<Utc>, mut layout: &str) -> String {
    let parts = parts(now);
    let mut out = String::new();
    while let Some(first) = layout.chars().next() {
        let is_word = |it| {
            matches!(it, "Jan" | "Mon")
                && layout[3..].starts_with(|it: char| it.is_ascii_lowercase())
        };
        let part = parts.iter().find(|it| layout.starts_with(it.0) && !is_word(it.0));
        let part = part.map(|(sample, text)| (sample.len(), text.clone()));
        let (len, text) =
            fraction(now, layout).or(part).unwrap_or_else(|| (first.len_utf8(), first.to_string()));
        out += &text;
        layout = &layout[len..];
    }
    out
}

/// The samples with their texts. One that begins with another stands before it.
fn parts(now: DateTime<Utc>) -> Vec<(&'static str, String)> {
    let name = |all: &'static str, n: u32| all.split(' ').nth(n as usize).unwrap_or_default();
    let month = name(MONTHS, now.month0());
    let day = name(DAYS, now.weekday().num_days_from_monday());
    let (is_afternoon, hour) = now.hour12();
    let half = if is_afternoon { "PM" } else { "AM" };
    let mut parts = vec![
        ("January", month.to_owned()),
        ("Jan", month[..3].to_owned()),
        ("Monday", day.to_owned()),
        ("Mon", day[..3].to_owned()),
        ("MST", "UTC".to_owned()),
        ("PM", half.to_owned()),
        ("pm", half.to_lowercase()),
        ("2006", now.year().to_string()),
        ("_2006", format!("_{}", now.year())),
        ("002", format!("{:03}", now.ordinal())),
        ("__2", format!("{:3}", now.ordinal())),
        ("_2", format!("{:2}", now.day())),
        ("06", format!("{:02}", now.year() % 100)),
        ("15", format!("{:02}", now.hour())),
    ];
    let numbers = [now.month(), now.day(), hour, now.minute(), now.second()];
    for (sample, number) in ["01", "02", "03", "04", "05"].into_iter().zip(numbers) {
        parts.extend([(sample, format!("{number:02}")), (&sample[1..], number.to_string())]);
    }
    parts.extend(["Z07:00:00", "Z070000", "Z07:00", "Z0700", "Z07"].map(|it| (it, "Z".to_owned())));
    parts.extend(
        ["-07:00:00", "-070000", "-07:00", "-0700", "-07"].map(|it| (it, it.replace("-07", "+00"))),
    );
    parts
}

/// `.000` has three digits of the second, and `.999` leaves out zeros at their end.
fn fraction(now: DateTime<Utc>, layout: &str) -> Option<(usize, String)> {
    let digits = layout.strip_prefix(['.', ','])?;
    let digits = &digits[..digits.find(|it: char| !it.is_ascii_digit()).unwrap_or(digits.len())];
    let kind = ['0', '9'].into_iter().find(|it| digits.trim_matches(*it).is_empty())?;
    let text = format!("{}{:09}", &layout[..1], now.nanosecond());
    let text = text.get(..=digits.len().min(9)).filter(|_| !digits.is_empty())?;
    let short = text.trim_end_matches('0').trim_end_matches(['.', ',']);
    Some((1 + digits.len(), if kind == '9' { short } else { text }.to_owned()))
}

const MONTHS: &str =
    "January February March April May June July August September October November December";

const DAYS: &str = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday";
