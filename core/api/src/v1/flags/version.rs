//! `sem_ver`: compares versions by the precedence of Semantic Versioning 2.0.

/// Whether `a` has this relation to `b`. `None`: a version or the relation is invalid.
pub(super) fn relate(a: &str, relation: &str, b: &str) -> Option<bool> {
    let (a, b) = (Version::parse(a)?, Version::parse(b)?);
    Some(match relation {
        "=" => a == b,
        "!=" => a != b,
        "<" => a < b,
        "<=" => a <= b,
        ">" => a > b,
        ">=" => a >= b,
        "^" => a.numbers[..1] == b.numbers[..1],
        "~" => a.numbers[..2] == b.numbers[..2],
        _ => return None,
    })
}

/// The order of fields and variants in these types is the precedence.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Version<'a> {
    numbers: [u64; 3],
    stage: Stage<'a>,
}

#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Stage<'a> {
    Before(Vec<Identifier<'a>>),
    Release,
}

#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Identifier<'a> {
    Number(u64),
    Word(&'a str),
}

impl<'a> Version<'a> {
    /// As in flagd, a version may begin with `v`, and lack its second and third number.
    fn parse(text: &'a str) -> Option<Self> {
        let text = text.strip_prefix(['v', 'V']).unwrap_or(text);
        let (text, build) = text.split_once('+').unwrap_or((text, "0"));
        let (text, stage) = match text.split_once('-') {
            Some((text, stage)) => {
                (text, Stage::Before(stage.split('.').map(identifier).collect::<Option<_>>()?))
            }
            None => (text, Stage::Release),
        };
        let mut parts = text.splitn(3, '.');
        let mut next = || parts.next().map_or(Some(0), number);
        let numbers = [next()?, next()?, next()?];
        build.split('.').all(is_word).then_some(Self { numbers, stage })
    }
}

fn identifier(text: &str) -> Option<Identifier<'_>> {
    if text.bytes().all(|it| it.is_ascii_digit()) {
        return number(text).map(Identifier::Number);
    }
    is_word(text).then_some(Identifier::Word(text))
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text == "0" || !text.starts_with('0'))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
}
