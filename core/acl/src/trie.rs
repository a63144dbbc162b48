//! The rules for the names of one resource, as a compressed trie.
//!
//! Every node also has the least and the greatest access below it, so a decision about all names with a
//! prefix takes no longer than one about a name. A trie can extend another one. It then has only the nodes on the paths to
//! its own rules, and their siblings.

use std::collections::VecDeque;
use std::ops::Range;

use crate::rules::{Access, NameRules};
use crate::shared::Shared;

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Trie {
    /// The root comes first. Siblings are next to each other, sorted by their first bytes.
    nodes: Vec<Node>,
    /// The labels of the nodes, one after the other.
    labels: Vec<u8>,
    /// The access to names without a rule.
    default: Access,
    /// Whether names that differ in ASCII case only are equal. The labels are in lower case then.
    ignores_case: bool,
    /// The positions of the first node and label. Lower ones are those of the base.
    starts: (usize, usize),
    base: Option<Shared<Self>>,
}

/// A prefix of names: the label of this node after those of its ancestors.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Node {
    label: Span,
    children: Span,
    /// The first byte of the label.
    first: u8,
    /// The rule for the name that ends here.
    exact: Option<Access>,
    /// The rule for names that start here.
    prefix: Option<Access>,
    /// The least and the greatest access of the rules here and below.
    extremes: (Access, Access),
}

/// A range of positions, in half the memory.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Span {
    start: u32,
    end: u32,
}

/// A node that does not have its new rules yet.
struct Unfinished<'a> {
    at: usize,
    /// The length of its prefix.
    depth: usize,
    rules: &'a [NameRules<'a>],
    /// Its children from the base.
    children: Vec<Node>,
}

impl Trie {
    /// Compiles `rules`, which are sorted by name. `default` applies to names without a rule.
    pub(crate) fn new(rules: &[NameRules<'_>], default: Access, ignores_case: bool) -> Self {
        let (nodes, labels) = (vec![Node::EMPTY], Vec::new());
        Self { nodes, labels, default, ignores_case, starts: (0, 0), base: None }.with(rules)
    }

    /// The trie with the rules of `base` and these, which are sorted by name.
    pub(crate) fn extending(base: &Shared<Self>, rules: &[NameRules<'_>]) -> Self {
        let (nodes, labels) = (vec![base.nodes[0]], Vec::new());
        Self { nodes, labels, starts: base.ends(), base: Some(base.clone()), ..**base }.with(rules)
    }

    /// The access to `name`.
    pub(crate) fn access(&self, name: &[u8]) -> Access {
        let (node, inherited, rest) = self.descend(name);
        node.exact.filter(|_| rest.is_empty()).unwrap_or(inherited)
    }

    /// The least and the greatest access to names that start with `prefix`, whether or not they exist.
    pub(crate) fn extremes(&self, prefix: &[u8]) -> (Access, Access) {
        let (node, inherited, rest) = self.descend(prefix);
        // The prefix may end within the label of a child.
        let is_within = |it: &&Node| {
            self.label(it.label).get(..rest.len()).is_some_and(|it| self.equal(it, rest))
        };
        let below =
            if rest.is_empty() { Some(node) } else { self.child(node, rest).filter(is_within) };
        widen((inherited, inherited), below.unwrap_or(&Node::EMPTY).extremes)
    }

    /// The node with the longest prefix of `name`, the access by rules for prefixes, and what remains of the name.
    fn descend<'a>(&self, name: &'a [u8]) -> (&Node, Access, &'a [u8]) {
        let (mut node, mut rest) = (&self.nodes[0], name);
        let mut inherited = node.prefix.unwrap_or(self.default);
        while let Some(child) = self.child(node, rest) {
            let label = self.label(child.label);
            match rest.split_at_checked(label.len()) {
                Some((start, after)) if self.equal(start, label) => (node, rest) = (child, after),
                _ => break,
            }
            inherited = node.prefix.unwrap_or(inherited);
        }
        (node, inherited, rest)
    }

    /// The child whose label has the first byte of `rest`.
    fn child(&self, node: &Node, rest: &[u8]) -> Option<&Node> {
        let first = rest.first()?;
        let first = if self.ignores_case { first.to_ascii_lowercase() } else { *first };
        let children = self.children(node.children);
        Some(&children[children.binary_search_by_key(&first, |it| it.first).ok()?])
    }

    fn children(&self, span: Span) -> &[Node] {
        let own = span.after(self.starts.0).map(|it| &self.nodes[it]);
        own.or_else(|| Some(self.base.as_ref()?.children(span))).unwrap_or_default()
    }

    fn label(&self, span: Span) -> &[u8] {
        let own = span.after(self.starts.1).map(|it| &self.labels[it]);
        own.or_else(|| Some(self.base.as_ref()?.label(span))).unwrap_or_default()
    }

    fn equal(&self, a: &[u8], b: &[u8]) -> bool {
        if self.ignores_case { a.eq_ignore_ascii_case(b) } else { a == b }
    }

    /// The positions of the next node and label.
    const fn ends(&self) -> (usize, usize) {
        (self.starts.0 + self.nodes.len(), self.starts.1 + self.labels.len())
    }

    /// Adds rules to a trie that has only its root.
    fn with(mut self, rules: &[NameRules<'_>]) -> Self {
        let children = self.children(self.nodes[0].children).to_vec();
        let mut pending = VecDeque::from([Unfinished { at: 0, depth: 0, rules, children }]);
        while let Some(Unfinished { at, depth, mut rules, children }) = pending.pop_front() {
            if let Some(own) = rules.first().filter(|it| it.name.len() == depth) {
                let merged = |a: Option<Access>, b| a.into_iter().chain(b).reduce(Access::merge);
                let node = &mut self.nodes[at];
                (node.exact, node.prefix) =
                    (merged(node.exact, own.exact), merged(node.prefix, own.prefix));
                rules = &rules[1..];
            }
            let (start, mut old) = (self.ends().0, children.into_iter().peekable());
            for group in rules.chunk_by(|a, b| a.name[depth] == b.name[depth]) {
                let first = group[0].name[depth];
                self.nodes.extend(std::iter::from_fn(|| old.next_if(|it| it.first < first)));
                pending.push_back(self.push(group, depth, old.next_if(|it| it.first == first)));
            }
            self.nodes.extend(old);
            self.nodes[at].children = Span::new(start..self.ends().0);
        }
        self.set_extremes();
        self.nodes.shrink_to_fit();
        self.labels.shrink_to_fit();
        self
    }

    /// Adds the node for rules that are equal up to the byte at `depth`. `old` is the node of the base with that byte.
    fn push<'a>(
        &mut self,
        rules: &'a [NameRules<'a>],
        depth: usize,
        old: Option<Node>,
    ) -> Unfinished<'a> {
        // The rules are sorted, so what the first and the last have in common, all have.
        let (first, last) = (&rules[0].name[depth..], &rules[rules.len() - 1].name[depth..]);
        let mut label = common(first, last);
        let (mut node, mut children) = (Node { first: first[0], ..Node::EMPTY }, Vec::new());
        if let Some(old) = old {
            let whole = self.label(old.label);
            label = common(label, whole);
            let middle = old.label.start + Span::new(0..label.len()).end;
            node.label = Span { end: middle, ..old.label };
            match whole.get(label.len()) {
                Some(&first) => {
                    children.push(Node {
                        first,
                        label: Span { start: middle, ..old.label },
                        ..old
                    });
                }
                None => (node, children) = (old, self.children(old.children).to_vec()),
            }
        } else {
            node.label = Span::new(self.ends().1..self.ends().1 + label.len());
            self.labels.extend_from_slice(label);
        }
        self.nodes.push(node);
        Unfinished { at: self.nodes.len() - 1, depth: depth + label.len(), rules, children }
    }

    /// The children of a node come after it, or are in the base.
    fn set_extremes(&mut self) {
        for at in (0..self.nodes.len()).rev() {
            let node = self.nodes[at];
            let own = [node.exact, node.prefix].into_iter().flatten().map(|it| (it, it));
            let below = self.children(node.children).iter().map(|it| it.extremes);
            self.nodes[at].extremes = own.chain(below).fold(Node::EMPTY.extremes, widen);
        }
    }
}

fn common<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]
}

fn widen(a: (Access, Access), b: (Access, Access)) -> (Access, Access) {
    (a.0.min(b.0), a.1.max(b.1))
}

impl Node {
    const EMPTY: Self = Self {
        label: Span { start: 0, end: 0 },
        children: Span { start: 0, end: 0 },
        first: 0,
        exact: None,
        prefix: None,
        extremes: (Access::Write, Access::Deny),
    };
}

impl Span {
    fn new(range: Range<usize>) -> Self {
        let position = |it| u32::try_from(it).expect("a set of rules is shorter than 4 GiB");
        Self { start: position(range.start), end: position(range.end) }
    }

    /// The positions counted from `origin`. `None`: they are before it.
    fn after(self, origin: usize) -> Option<Range<usize>> {
        Some((self.start as usize).checked_sub(origin)?..self.end as usize - origin)
    }
}
