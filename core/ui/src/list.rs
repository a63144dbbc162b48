//! Lists of objects: which rows are shown, and in which order.

use maud::{Html, html};

use crate::component::note;
use crate::health::Health;
use crate::link::form_encoded;

/// The parameters of a list's URL.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct List {
    /// Words, or an expression of the API.
    pub filter: String,
    /// Show only rows with this health.
    pub health: Option<Health>,
    /// The order of the rows.
    pub order: Order,
    /// The number of the page, from zero.
    pub page: usize,
}

/// The order of a list.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Order {
    /// The worst health first, then by name.
    #[default]
    Health,
    /// By name.
    Name,
    /// The largest first, then by name.
    Size,
}

/// The number of objects with each health.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    counts: [usize; Health::ALL.len()],
}

impl List {
    /// The maximum number of rows on a page.
    pub const PAGE_LEN: usize = 50;

    /// The rows of `all` that are on this page.
    pub fn on_page<T>(&self, all: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        all.skip(self.page.saturating_mul(Self::PAGE_LEN)).take(Self::PAGE_LEN)
    }

    /// Whether the list omits rows, which a command would print.
    pub(crate) const fn is_filtered(&self) -> bool {
        !self.filter.is_empty() || self.health.is_some()
    }

    /// The URL of the same list with other parameters.
    fn link(&self, change: impl FnOnce(&mut Self)) -> String {
        let mut list = self.clone();
        change(&mut list);
        let page = if list.page == 0 { String::new() } else { (list.page + 1).to_string() };
        let pairs = [
            ("filter", list.filter.as_str()),
            ("state", list.health.map_or("", Health::word)),
            ("sort", list.order.word()),
            ("page", &page),
        ];
        format!("?{}", form_encoded(&pairs))
    }

    /// A tag that filters the list by itself.
    pub(crate) fn tag(&self, tag: &str) -> Html {
        let link = self.link(|it| (it.filter, it.page) = (tag.to_owned(), 0));
        html! { a.tag href=(link) { (tag) } " " }
    }

    /// The head of a column that sorts the list. The link of the current order restores the default.
    pub(crate) fn column(&self, name: &str, order: Order) -> Html {
        // The column with the names is also the current one in the default order.
        let is_current = self.order == order || order == Order::Name && self.order == Order::Health;
        let next = if self.order == order { Order::Health } else { order };
        let sort = match self.order {
            Order::Name => "ascending",
            Order::Health | Order::Size => "descending",
        };
        let class = (order != Order::Name).then_some("size");
        html! {
            th class=[class] aria-sort=[is_current.then_some(sort)] {
                a href=(self.link(|it| (it.order, it.page) = (next, 0))) { (name) }
            }
        }
    }

    /// The field for the filter. `hint` says what the user can type.
    pub(crate) fn input(&self, what: &str, hint: &str) -> Html {
        html! {
            div.box {
                i.icon.i-search {}
                input name="filter" value=(self.filter) data-filter aria-label={ "Filter " (what) }
                    placeholder=(hint) autocomplete="off" spellcheck="false";
                kbd.script aria-hidden="true" { "f" }
            }
        }
    }

    /// The controls above the list. `counts` are the rows that match the filter.
    pub(crate) fn controls(&self, counts: Counts, what: &str, hint: &str) -> Html {
        // Few lists contain objects that start or are in maintenance.
        let is_usual = |it: &Health| {
            ![Health::Maintenance, Health::Starting].contains(it) || counts.of(*it) != 0
        };
        let choices = [None].into_iter().chain(Health::ALL.into_iter().filter(is_usual).map(Some));
        html! {
            form.filter role="search" {
                (self.input(what, hint))
                @if let Some(health) = self.health {
                    input type="hidden" name="state" value=(health.word());
                }
                @if self.order != Order::default() {
                    input type="hidden" name="sort" value=(self.order.word());
                }
                div.states role="group" aria-label="State" {
                    @for health in choices {
                        a href=(self.link(|it| (it.health, it.page) = (health, 0)))
                            aria-current=[(self.health == health).then_some("true")] {
                            @match health {
                                None => { "All " (counts.total()) }
                                Some(health) => { (health.symbol()) " " (counts.of(health)) }
                            }
                        }
                    }
                }
            }
        }
    }

    /// The number of rows on all pages, of those that match the filter.
    pub(crate) fn total(&self, counts: Counts) -> usize {
        self.health.map_or_else(|| counts.total(), |it| counts.of(it))
    }

    /// The links to the other pages of the list. `total` is the number of rows on all pages, and `what`
    /// the name of one.
    pub(crate) fn pager(&self, total: usize, what: &str) -> Html {
        self.pager_with(total, what, "")
    }

    /// Like [`pager`](Self::pager). Each link ends with `parameters`.
    pub(crate) fn pager_with(&self, total: usize, what: &str, parameters: &str) -> Html {
        let first = self.page * Self::PAGE_LEN;
        let last = (first + Self::PAGE_LEN).min(total);
        html! {
            div.page {
                span {
                    @if Self::PAGE_LEN < total { (first + 1) "–" (last) " of " }
                    (total) " " (what) @if total != 1 { "s" }
                }
                span.end {
                    @if 0 < self.page {
                        a.button href=(self.link(|it| it.page -= 1) + parameters) rel="prev" { "Previous page" }
                        " "
                    }
                    @if last < total {
                        a.button href=(self.link(|it| it.page += 1) + parameters) rel="next" { "Next page" }
                    }
                }
            }
        }
    }

    /// The text of an empty list if other parameters would show rows.
    pub(crate) fn no_match(&self, what: &str) -> Html {
        let all = self.link(|it| *it = Self { order: it.order, ..Self::default() });
        html! { p.empty { "Nothing here matches. " a href=(all) { "Show all " (what) } } }
    }
}

/// The note above a list whose filter is not an expression. `why` is a sentence.
pub(crate) fn invalid_filter(why: &str) -> Html {
    let text = html! { b { "Not an expression. " } (why) " The list is not filtered." };
    note("crit", "alert", &text)
}

impl Order {
    /// The word in URLs; empty for the default.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Health => "",
            Self::Name => "name",
            Self::Size => "size",
        }
    }

    /// The order that a URL names. An unknown word stands for the default.
    pub fn parse(word: &str) -> Self {
        let all = [Self::Health, Self::Name, Self::Size];
        all.into_iter().find(|it| it.word() == word).unwrap_or_default()
    }
}

impl Counts {
    /// Counts `count` more objects with this health.
    pub const fn add(&mut self, health: Health, count: usize) {
        self.counts[health as usize] += count;
    }

    /// The number of objects with this health.
    pub const fn of(self, health: Health) -> usize {
        self.counts[health as usize]
    }

    /// The number of all objects.
    pub fn total(self) -> usize {
        self.counts.iter().sum()
    }

    /// The health of the worst object. Without objects, it is passing.
    pub fn worst(self) -> Health {
        let found = Health::ALL.into_iter().find(|it| self.of(*it) != 0);
        found.unwrap_or(Health::Passing)
    }

    /// The health of a service with these instances. It is critical only if clients can use none of them.
    pub fn of_service(self) -> Health {
        let is_usable = self.of(Health::Passing) + self.of(Health::Warning) != 0;
        if is_usable { self.worst().min(Health::Warning) } else { self.worst() }
    }

    /// What stands beside the name of that service.
    pub(crate) fn service_label(self) -> Html {
        match self.of_service() {
            Health::Critical => html! { " " span.tag.crit-ink { "down" } },
            Health::Warning => html! { " " span.tag.warn-ink { "degraded" } },
            Health::Passing | Health::Starting | Health::Maintenance => html! {},
        }
    }

    /// The counts in words: `5 passing, 1 critical`.
    fn words(self) -> String {
        let counts = Health::ALL.into_iter().rev().map(|it| (self.of(it), it.word()));
        let counts = counts.filter(|it| it.0 != 0).map(|(count, word)| format!("{count} {word}"));
        counts.collect::<Vec<_>>().join(", ")
    }

    /// The share of passing objects, and one bar for each object, the worst first.
    pub(crate) fn bars(self) -> Html {
        let all = Health::ALL.into_iter().flat_map(|it| std::iter::repeat_n(it, self.of(it)));
        let class = |it: Health| (it != Health::Passing).then_some(it.letter());
        html! {
            span.of { (self.of(Health::Passing)) "/" (self.total()) }
            span.ticks role="img" aria-label=(self.words()) {
                @for health in all.take(BARS_MAX) { i class=[class(health)] {} }
            }
        }
    }
}

/// The maximum number of bars in a row.
const BARS_MAX: usize = 20;

#[test]
fn the_url_of_a_list_contains_only_parameters_that_differ_from_the_default() {
    let list = List::default();
    assert_eq!(list.link(|_| {}), "?");
    let worst = |it: &mut List| (it.health, it.page) = (Some(Health::Critical), 2);
    assert_eq!(list.link(worst), "?state=critical&page=3");
    let named = List { filter: "a&b".into(), order: Order::Name, ..list };
    assert_eq!(named.link(|_| {}), "?filter=a%26b&sort=name");
}
