//! `fractional`: divides users between variants by a hash.
//!
//! The hash is `MurmurHash3` of the subject. Any change of it moves users to other variants.
//!
//! Without the attribute that the first argument names, the result is null, but the hash `text` first tries the
//! `targetingKey`.

use serde_json::{Value, json};

use super::operator::Arguments;
use super::rule::Input;
use super::value::integer;

/// How the subject becomes bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hash {
    /// As deterministic CBOR, like flagd's evaluator for Python, version 2.
    Cbor,
    /// As plain text, like flagd 0.16. The user stands in for a subject that is null.
    Text,
}

/// The result for the user. The arguments are optionally the subject to hash, and then lists of a result and its
/// weight. `None`: there is no subject, or the weights are invalid.
pub(super) fn choose<'a>(
    arguments: &'a Arguments<'_>,
    hash: Hash,
    input: Input<'_>,
) -> Option<&'a Value> {
    let mut subject = Vec::new();
    let user = input.context["targetingKey"].as_str().filter(|it| !it.is_empty());
    let first = &**arguments.first()?;
    match (hash, first) {
        (Hash::Text, Value::Null | Value::Array(_)) => {
            subject = [input.name, user?].concat().into();
        }
        (Hash::Text, _) => subject = first.as_str()?.into(),
        (Hash::Cbor, Value::Null) => return None,
        (Hash::Cbor, Value::Array(_)) => encode(&json!([input.name, user?]), &mut subject),
        (Hash::Cbor, _) => encode(first, &mut subject),
    }
    let shares = &arguments[usize::from(!first.is_array())..];
    // flagd gives the default weight to a share whose weight is null.
    let share = |list: &'a Value| match (hash, list.as_array()?.as_slice()) {
        (Hash::Text, [result, Value::Null]) => Some((result, 1)),
        _ => share(list),
    };
    let total = shares.iter().map(|it| Some(u64::from(share(it)?.1))).sum::<Option<u64>>()?;
    let total = i32::try_from(total).ok()?;
    let mut position = (i64::from(murmur3(&subject)) * i64::from(total)) >> 32;
    shares.iter().filter_map(|it| share(it)).find_map(|(result, weight)| {
        position -= i64::from(weight);
        (position < 0).then_some(result)
    })
}

/// A result and its weight, which is 1 by default. A calculated weight can be negative, and then counts as 0.
pub(super) fn share(list: &Value) -> Option<(&Value, u32)> {
    match list.as_array()?.as_slice() {
        [result] => Some((result, 1)),
        [result, Value::Number(weight)] => Some((result, integer(weight)?.max(0).try_into().ok()?)),
        _ => None,
    }
}

/// Appends a value in the deterministic encoding of RFC 8949, section 4.2.1. Whole numbers are integers.
fn encode(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(0xf6),
        Value::Bool(it) => out.push(0xf4 + u8::from(*it)),
        Value::Number(number) => match integer(number) {
            Some(it @ 0..) => head(0, it as u64, out),
            Some(it) => head(1, (-1 - it) as u64, out),
            None => float(number.as_f64().unwrap_or_default(), out),
        },
        Value::String(it) => string(it, out),
        Value::Array(items) => {
            head(4, items.len() as u64, out);
            items.iter().for_each(|it| encode(it, out));
        }
        Value::Object(fields) => {
            head(5, fields.len() as u64, out);
            let mut fields = Vec::from_iter(fields);
            fields.sort_by_key(|it| (it.0.len(), it.0));
            for (name, value) in fields {
                string(name, out);
                encode(value, out);
            }
        }
    }
}

fn string(text: &str, out: &mut Vec<u8>) {
    head(3, text.len() as u64, out);
    out.extend(text.bytes());
}

/// Appends a major type with its argument, in the shortest form.
fn head(major: u8, argument: u64, out: &mut Vec<u8>) {
    let (info, len) = match argument {
        0..24 => (argument as u8, 0),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    out.push(major << 5 | info);
    out.extend(&argument.to_be_bytes()[8 - len..]);
}

/// Appends the shortest float that has exactly this value.
fn float(number: f64, out: &mut Vec<u8>) {
    // A float of 16 bits is a multiple of 2^-24 with 11 significant bits. Each further bit raises its exponent.
    let units = number.abs() * f64::from(1 << 24);
    let shift = (u64::BITS - (units as u64).leading_zeros()).saturating_sub(11);
    if shift < 30 && units.fract() == 0.0 && shift <= (units as u64).trailing_zeros() {
        let bits = (u64::from(shift) << 10) + (units as u64 >> shift);
        out.push(0xf9);
        out.extend((u16::from(number < 0.0) << 15 | bits as u16).to_be_bytes());
    } else if f64::from(number as f32) == number {
        out.push(0xfa);
        out.extend((number as f32).to_be_bytes());
    } else {
        out.push(0xfb);
        out.extend(number.to_be_bytes());
    }
}

/// `MurmurHash3` with 32 bits and the seed 0.
fn murmur3(bytes: &[u8]) -> u32 {
    let scramble = |it: u32| it.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, rest) = bytes.as_chunks();
    let mut hash = words.iter().fold(0_u32, |hash, word| {
        let mixed = (hash ^ scramble(u32::from_le_bytes(*word))).rotate_left(13);
        mixed.wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    hash ^= scramble(rest.iter().rev().fold(0, |word, it| word << 8 | u32::from(*it)));
    hash ^= bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}
