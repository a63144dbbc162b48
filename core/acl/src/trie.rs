//! The rules for the names of one resource, as a compressed trie.
//!
//! Every node also has the least and the greatest access below it, so a decision about all names with a
//! prefix takes no longer than one about a name.

use std::collections::VecDeque;
use std::ops::Range;

use crate::rules::{Access, NameRules};

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Trie {
    /// The root comes first. Children come after their parent and next to each other.
    nodes: Vec<Node>,
    /// The first byte of the label of each node. Siblings are sorted by it.
    firsts: Vec<u8>,
    /// The labels of all nodes, one after the other.
    labels: Vec<u8>,
    /// Whether names that differ in ASCII case only are equal. The labels are in lower case then.
    ignores_case: bool,
}

/// A prefix of names: the label of this node after those of its ancestors.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Node {
    label: Span,
    children: Span,
    /// The access to the name that ends here.
    exact: Access,
    /// The access to longer names that no child covers.
    prefix: Access,
    /// The least access to a name that starts here.
    least: Access,
    /// The greatest access to a name that starts here.
    most: Access,
}

/// A range of positions, in half the memory.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Span {
    start: u32,
    end: u32,
}

impl Trie {
    /// Compiles `rules`, which are sorted by name. `default` applies to names without a rule.
    pub(crate) fn new(rules: &[NameRules<'_>], default: Access, ignores_case: bool) -> Self {
        let mut this =
            Self { nodes: Vec::new(), firsts: Vec::new(), labels: Vec::new(), ignores_case };
        this.push(b"", default);
        // The rules below each node that has no children yet, and the length of its prefix.
        let mut pending = VecDeque::from([(rules, 0)]);
        let mut at = 0;
        while let Some((mut rules, depth)) = pending.pop_front() {
            if let Some(own) = rules.first().filter(|it| it.name.len() == depth) {
                let node = &mut this.nodes[at];
                node.prefix = own.prefix.unwrap_or(node.prefix);
                node.exact = own.exact.unwrap_or(node.prefix);
                rules = &rules[1..];
            }
            let (inherited, start) = (this.nodes[at].prefix, this.nodes.len());
            for group in rules.chunk_by(|a, b| a.name[depth] == b.name[depth]) {
                // The rules are sorted, so what the first and the last have in common, all have.
                let (first, last) = (group[0].name, group[group.len() - 1].name);
                let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
                this.push(&first[depth..common], inherited);
                pending.push_back((group, common));
            }
            this.nodes[at].children = Span::new(start..this.nodes.len());
            at += 1;
        }
        this.set_extremes();
        this
    }

    /// The access to `name`.
    pub(crate) fn access(&self, name: &[u8]) -> Access {
        let (node, rest) = self.descend(name);
        if rest.is_empty() { node.exact } else { node.prefix }
    }

    /// The least and the greatest access to names that start with `prefix`, whether or not they exist.
    pub(crate) fn extremes(&self, prefix: &[u8]) -> (Access, Access) {
        let (node, rest) = self.descend(prefix);
        if rest.is_empty() {
            return (node.least, node.most);
        }
        // The prefix may end within the label of a child.
        let child = self.child(node, rest).filter(|it| {
            let label = &self.labels[it.label.range()];
            label.get(..rest.len()).is_some_and(|it| self.equal(it, rest))
        });
        let own = node.prefix;
        child.map_or((own, own), |it| (own.min(it.least), own.max(it.most)))
    }

    /// The node with the longest prefix of `name`, and what remains of the name.
    fn descend<'a>(&self, name: &'a [u8]) -> (&Node, &'a [u8]) {
        let (mut node, mut rest) = (&self.nodes[0], name);
        while let Some(child) = self.child(node, rest) {
            let label = &self.labels[child.label.range()];
            match rest.split_at_checked(label.len()) {
                Some((start, after)) if self.equal(start, label) => (node, rest) = (child, after),
                _ => break,
            }
        }
        (node, rest)
    }

    /// The child whose label has the first byte of `rest`.
    fn child(&self, node: &Node, rest: &[u8]) -> Option<&Node> {
        let first = rest.first()?;
        let first = if self.ignores_case { first.to_ascii_lowercase() } else { *first };
        let children = node.children.range();
        let at = self.firsts[children.clone()].binary_search(&first).ok()?;
        Some(&self.nodes[children.start + at])
    }

    fn equal(&self, a: &[u8], b: &[u8]) -> bool {
        if self.ignores_case { a.eq_ignore_ascii_case(b) } else { a == b }
    }

    fn push(&mut self, label: &[u8], access: Access) {
        let start = self.labels.len();
        self.labels.extend_from_slice(label);
        self.firsts.push(label.first().copied().unwrap_or_default());
        self.nodes.push(Node {
            label: Span::new(start..self.labels.len()),
            children: Span::default(),
            exact: access,
            prefix: access,
            least: access,
            most: access,
        });
    }

    fn set_extremes(&mut self) {
        for at in (0..self.nodes.len()).rev() {
            let node = &self.nodes[at];
            let children = self.nodes[node.children.range()].iter();
            let own = (node.exact.min(node.prefix), node.exact.max(node.prefix));
            let (least, most) =
                children.fold(own, |(least, most), it| (least.min(it.least), most.max(it.most)));
            (self.nodes[at].least, self.nodes[at].most) = (least, most);
        }
    }
}

impl Span {
    fn new(range: Range<usize>) -> Self {
        let position = |it| u32::try_from(it).expect("a set of rules is shorter than 4 GiB");
        Self { start: position(range.start), end: position(range.end) }
    }

    const fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}
