//! Decides which responses are changes. Does no I/O.

use serde_json::Value;

/// The value of a watch's last response.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress(Option<Value>);

/// A change to pass to the handler.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The index of the response with the change.
    pub index: u64,
    /// The new value.
    pub value: Value,
}

impl Progress {
    /// A response is a change if its value differs from the last one. Its index may be the same, because the token
    /// has got other permissions.
    pub(crate) fn answered(&mut self, index: u64, value: Value) -> Option<Change> {
        (self.0.as_ref() != Some(&value))
            .then(|| Change { index, value: self.0.insert(value).clone() })
    }

    /// Makes the next response a change, as Consul does after a failure.
    pub(crate) fn forget(&mut self) {
        self.0 = None;
    }
}

#[test]
fn a_response_is_a_change_if_its_value_differs_or_a_request_has_failed() {
    let mut progress = Progress::default();
    let responses = [(5, "a"), (6, "a"), (6, "b"), (3, "c"), (2, "c")];
    let changes =
        responses.map(|(index, value)| progress.answered(index, value.into()).map(|it| it.index));
    assert_eq!(changes, [Some(5), None, Some(6), Some(3), None]);
    progress.forget();
    assert_eq!(progress.answered(2, "c".into()), Some(Change { index: 2, value: "c".into() }));
}
