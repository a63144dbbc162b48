use proptest::prelude::*;

use super::*;
use crate::catalog::Mesh;
use crate::script::entry;
use crate::{Check, Registration, Service, kv};

proptest! {
    #[test]
    fn a_decoded_entry_equals_the_encoded_one(entry in entry()) {
        prop_assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
    }

    #[test]
    fn format_2_keeps_any_folded_text(
        mut entry in entry(),
        locality in r#"\{?("Ports":|"SocketPath":|[,{}é]){0,6}\}?"#,
        kind in "[é\0]{0,4}",
        number: Option<u64>,
    ) {
        let mesh = Some(Mesh { locality: Some(locality), ..Mesh::default() }.into());
        let services = vec![Service::default(), Service { mesh, ..Service::default() }];
        let checks = vec![Check { kind, ..Check::default() }];
        entry.commands.push(Registration { services, checks, ..Registration::default() }.into());
        let mark = number.map(|number| Mark { lane: Uuid(1), number, is_inquiry: false, arrival: None });
        let envelope = Envelope { format: Format::SECOND, mark };
        // Another of the commands may need a later format.
        let written = Envelope { format: envelope.format_of(&entry), mark };
        prop_assert_eq!(Envelope::decode(&envelope.encode(&entry)), Ok((written, entry)));
    }

    #[test]
    fn decoding_never_panics(bytes: Vec<u8>) {
        _ = Entry::decode(&bytes);
    }

    #[test]
    fn a_damaged_entry_is_an_error_or_another_entry(
        entry in entry(), at: prop::sample::Index, byte: u8,
    ) {
        let mut bytes = entry.encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(entry) = Entry::decode(&bytes) {
            prop_assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
    }
}

#[test]
fn an_entry_of_a_later_release_is_an_error() {
    let mut bytes =
        Entry::from(Command::from(kv::Command::Delete { key: "a".into() })).encode().to_vec();
    // The number of the command, before `["a"]` and the clock.
    let at = bytes.len() - 4;
    assert_eq!(bytes[at], 3);
    bytes[at] = 23;
    assert!(matches!(Entry::decode(&bytes), Err(DecodeError::Malformed(_))));
    bytes[0] = 23;
    assert_eq!(Entry::decode(&bytes), Err(DecodeError::Version { version: 23 }));
}

#[test]
fn fields_need_format_2_and_a_row_that_can_have_them() {
    let checks = vec![Check::default()];
    let entry = Entry::from(Command::from(Registration { checks, ..Registration::default() }));
    let decodes = |[format, row, field]: [u8; 3]| {
        let fields = [0xa1, row, 0xa1, field, 0x60];
        Entry::decode(&[&[format], &entry.encode()[1..], &fields].concat()).is_ok()
    };
    assert_eq!(
        [[2, 0, 3], [1, 0, 3], [2, 1, 3], [2, 0, 1]].map(decodes),
        [true, false, false, false]
    );
}
