//! Planted bugs: deliberate faults in the code, which show whether the tests find them.
//!
//! The code checks for a bug of [`Bug`] with `bug!(R01)`. Without the cargo feature `planted-bugs`, this is
//! the constant `false`, and the compiler removes the faulty code. With the feature, a test can switch on
//! one bug at a time for its thread. A function has at most one `bug!`, at its start or in its result. Longer
//! faulty code belongs in a module called `planted`.
//!
//! The planted bug is a thread-local variable, although the crates under `core/` have no other global
//! state. A bug can be anywhere, from a checksum to an election, and an argument for it would remain in
//! release builds. Simulations run on one thread, and a release of the server does not compile with the feature.

#[cfg(feature = "planted-bugs")]
use std::cell::Cell;

/// Whether bugs can be planted in this build.
pub const PLANTABLE: bool = cfg!(feature = "planted-bugs");

/// Whether the bug with this name is planted: `bug!(R01)`.
#[macro_export]
macro_rules! bug {
    ($id:ident) => {
        $crate::bug::is_planted($crate::bug::Bug::$id)
    };
}

/// Whether `bug` is planted in this thread.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
pub const fn is_planted(_: Bug) -> bool {
    false
}

/// Whether `bug` is planted in this thread.
#[cfg(feature = "planted-bugs")]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Runs `test` with `bug` planted in this thread only.
#[cfg(feature = "planted-bugs")]
pub fn with<T>(bug: Bug, test: impl FnOnce() -> T) -> T {
    /// Removes the bug again, also if `test` panics, as it does when it finds the bug.
    struct Restore(Option<Bug>);

    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }

    let _restore = Restore(PLANTED.replace(Some(bug)));
    test()
}

/// Returns the violation that `run` finds at `seed` with `bug` planted.
///
/// # Panics
///
/// If that seed also has a violation without the bug.
#[cfg(feature = "planted-bugs")]
pub fn violation_with<T: std::fmt::Debug>(
    bug: Bug,
    seed: u64,
    run: impl Fn(u64) -> Option<T>,
) -> Option<T> {
    let violation = with(bug, || run(seed))?;
    if let Some(other) = run(seed) {
        panic!("seed {seed} also fails without the bug {}: {other:?}", bug.id());
    }
    Some(violation)
}

/// Wraps `work` for another thread, so that the bug of this thread is planted there too.
#[cfg(feature = "planted-bugs")]
pub fn carry<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let planted = PLANTED.get();
    move || {
        PLANTED.set(planted);
        work()
    }
}

/// Returns `work`, because this build has no planted bugs.
#[cfg(not(feature = "planted-bugs"))]
pub const fn carry<W>(work: W) -> W {
    work
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Whether a bug of the catalogue can be planted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BugStatus {
    /// The bug can be planted.
    Planted,
    /// The mistake is impossible in this design, or has no visible effect. The text gives the reason.
    Equivalent(&'static str),
    /// The code that the bug would break does not exist yet, or is not under `core/`. The text names it.
    NotYet(&'static str),
}

/// Defines [`Bug`] and its methods from one table.
macro_rules! catalogue {
    ($($id:ident $title:literal $status:expr;)*) => {
        /// The catalogue. `R`: elections and the replicated log; `M`: membership; `S`: snapshots and security;
        /// `W`: the write-ahead log; `K`: keys, sessions and blocking queries; `L`: sessions and locks;
        /// `T`: transactions and TTLs; `H`: the history of keys; `C`: the catalog; `G`: gossip; `D`: datacenters;
        /// `A`: access control; `E`: the engine of containers; `V`: the views of client agents; `X`: exactly-once writes;
        /// `P`: pushes to gRPC and Envoy; `O`: overload.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Bug {
            $(#[doc = $title] $id,)*
        }

        impl Bug {
            /// All bugs, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$id,)*];

            /// The name of the variant.
            pub const fn id(self) -> &'static str {
                match self {
                    $(Self::$id => stringify!($id),)*
                }
            }

            /// The mistake that the bug makes.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$id => $title,)*
                }
            }

            /// Whether the bug can be planted.
            pub const fn status(self) -> BugStatus {
                match self {
                    $(Self::$id => $status,)*
                }
            }
        }
    };
}

use BugStatus::{Equivalent, NotYet, Planted};

/// The reason for R17 and R18. When leader and follower search for the end of their common log, they skip
/// whole terms, but never an entry that both have.
const STALE_TAIL: &str = "the first append that a follower accepts begins exactly where the logs \
    differ, so it removes all stale entries after that";

catalogue! {
    R01 "entries of an older term are committed by counting" Planted;
    R02 "a vote is granted before it is on disk" Planted;
    R03 "term and vote are not persisted" Planted;
    R04 "votes are granted without comparing logs" Planted;
    R05 "logs are compared by length only" Planted;
    R06 "logs are compared by their last term only" Planted;
    R07 "a second vote is granted in the same term" Planted;
    R08 "a candidate votes for another server and stays a candidate" Planted;
    R09 "the vote is kept when the term rises" Planted;
    R10 "a repeated vote counts twice" Planted;
    R11 "votes of an older term count" Planted;
    R12 "an append removes all later entries without a conflict" Planted;
    R13 "a conflicting entry is replaced, but the entries after it are kept" Planted;
    R14 "the term of the previous entry is not compared" Planted;
    R15 "appends of an older term are accepted" Planted;
    R16 "a leader ignores newer terms in responses" Planted;
    R17 "a follower commits entries beyond the end of the append" Equivalent(STALE_TAIL);
    R18 "a follower acknowledges its whole log" Equivalent(STALE_TAIL);
    R19 "responses to messages of an earlier leadership count" Planted;
    R20 "half of the voters are a quorum" Planted;
    R20Even "half of an even number of voters is a quorum" Planted;
    R21 "the match index of a follower goes back" Planted;
    R22 "a leader counts itself before its own disk has flushed" Planted;
    R23 "a follower acknowledges entries before its disk has flushed" Planted;
    R24 "granting a vote does not restart the election timer" Planted;
    R25 "a message from the leader does not restart the election timer" Planted;
    R26 "granting a pre-vote counts as contact with a leader" Planted;
    R27 "election timeouts are not random" Planted;
    R28 "requesting pre-votes increases the term" Planted;
    R29 "pre-votes are granted although there is contact with the leader" Planted;
    R30 "a former leader's own pre-votes are refused for ever" Equivalent(
        "a server that refuses because of a leader forgets that leader after an election timeout"
    );
    R31 "a leader without a quorum does not step down" Planted;
    R32 "non-voters count for the leader's quorum" Planted;
    R33 "reads are answered before the term is established" Planted;
    R34 "reads are answered without the confirmation of a quorum" Planted;
    R35 "responses from before a read confirm it" Planted;
    R36 "a follower answers a read before it has applied the entries up to its index" Planted;
    R37 "the lease begins when the responses arrive" Planted;
    R38 "the lease stays valid during a leadership transfer" Planted;
    R39 "the lease has no margin for clock drift" Planted;
    R40 "a rejected append still counts as in flight" Planted;
    R41 "a lost chunk of a snapshot is not sent again" Planted;
    R42 "committing stops at the first entry of an older term" Planted;
    R43 "after a conflict, the leader probes before the match index" Planted;
    R44 "logs are compared by length before they are compared by term" Planted;
    R45 "a rejected heartbeat of an earlier leadership counts as a response in this one" Planted;
    R46 "a follower counts as up to date before it has committed the leader's entries" Planted;
    R47 "a follower votes during the lease of a leader that it cannot reach" Planted;
    R48 "a follower starts an election during the lease of a leader that it cannot reach" Planted;
    R49 "a follower assumes that the leader's lease is as long as its own" Planted;
    R51 "a restart ends the promise to the leader" Planted;
    R52 "a leader does not send entries again that a follower has acknowledged and lost" Planted;
    R53 "a server that has lost the end of its log votes by the rest" Planted;
    R54 "a step of an upload whose outcome is unknown counts as done" Planted;
    R55 "an upload is committed although the backup is damaged" Planted;
    R56 "a leadership transfer that fails is abandoned only after ten election timeouts" Planted;

    M01 "the group is changed before the term is established" Planted;
    M02 "the group is changed while another change is uncommitted" Planted;
    M03 "the joint phase needs only the new majority" Planted;
    M04 "a truncated configuration stays in force" Planted;
    M05 "a snapshot's configuration is not restored" Planted;
    M06 "a removed leader keeps counting itself" Planted;
    M07 "non-voters are counted" Planted;
    M08 "servers start elections without pre-votes and vote against a live leader" Planted;
    M09 "a server that has lost its disk votes again with its old id" Planted;
    M10 "a joint configuration is ignored at the start" Planted;
    M11 "a server that moves to the address of another one removes it" Planted;
    M12 "a client agent looks for moved servers only once in each retry interval" Planted;
    M13 "a leader that stops does not hand its leadership over" Planted;
    M14 "a server that leaves does not wait for its removal from the group" Planted;
    M15 "a recovery counts as complete before the log has the new group" Planted;
    M16 "a server that leaves does not ask for its removal, and reports success" Planted;
    M17 "autopilot gives no server a vote" Planted;
    M18 "a recovery keeps only the server that has read peers.json" Planted;
    M19 "a server that stops waits twelve seconds for its last requests, even if there are none" Planted;

    S01 "an older snapshot is installed over newer state" Planted;
    S02 "a log that disagrees with an installed snapshot is kept" Planted;
    S03 "a snapshot has the index of an older entry than its last one" Planted;
    S04 "a snapshot is assembled from chunks of different snapshots" Planted;
    S05 "the log is compacted before the snapshot is durable" Planted;
    S06 "an append from before the first entry counts as matching" Equivalent(
        "compacted entries are committed, so every leader has the same ones"
    );
    S07 "snapshots lack the tombstones" Planted;
    S08 "a server grants a certificate although the log has refused the node" Planted;
    S09 "any valid certificate renews that of another node" Planted;
    S10 "a client agent asks only one server to renew its certificate" Planted;
    S11 "a renewal confirms keys that the agent has not stored yet" Planted;
    S12 "an agent that has missed a new gossip key goes on sending with the old one" Planted;
    S13 "an agent that reaches the servers only through other members does not ask for new gossip keys" Planted;

    W01 "frames are accepted without comparing their checksums" Planted;
    W02 "checksums cover the body only" Planted;
    W03 "checksums are not chained and do not cover the segment" Planted;
    W04 "a failed sync is tried again" Planted;
    W05 "a batch is confirmed before it is synced" Planted;
    W06 "the directory is not synced" NotYet(
        "no simulated disk loses directory entries: the simulator uses real directories"
    );
    W07 "all data after an invalid frame is cut off" Planted;
    W08 "recovery ignores a truncation without entries after it" Planted;
    W09 "segments are removed before their removal is recorded" Equivalent(
        "removals are not recorded: the start of each segment has all that a reader needs"
    );
    W10 "term and vote are overwritten in place" Equivalent(
        "they are records of the log, in which nothing is overwritten"
    );
    W11 "the older of two copies of the metadata is used" Equivalent("there is only one copy");
    W12 "a batch is appended after one that was partially written" Equivalent(
        "the writer stops at the first error, and recovery clears the partial batch"
    );
    W13 "a flush omits the last page" Equivalent(
        "segments are written by `pwrite`, and a flush always covers the whole file"
    );
    W14 "a record that spans two segments is lost" Equivalent("no batch spans two segments");
    W15 "checksums do not cover the offset" Equivalent(
        "each checksum continues that of the previous frame, which fixes the order"
    );
    W16 "recovered data that may only be in the page cache is used without a flush" Planted;
    W17 "a length beyond the end of the segment is not checked" Planted;
    W18 "a crash during recovery breaks the next recovery" Equivalent(
        "recovery only writes zeros after the end of the log"
    );

    K01 "check-and-set with index zero replaces an existing key" Planted;
    K02 "a new leader does not expire existing sessions" Planted;
    K03 "a new leader counts its uptime against all sessions" Planted;
    K04 "an ended session leaves no lock delay" Planted;
    K05 "an ended session keeps its locks" Planted;
    K06 "an ended session can acquire a lock" Planted;
    K07 "a blocking query misses a change between its evaluation and its parking" Planted;
    K08 "deleting a tree wakes no blocking query" Planted;
    K09 "restoring a snapshot wakes no blocking query" Planted;
    K10 "deleting a key leaves no tombstone" Planted;
    K11 "writing an equal value counts as a change" Planted;
    K12 "a command that was sent to one leader is sent to the next one too" Planted;
    K13 "stale responses report a last contact of zero" Planted;
    K14 "a failed transaction is partially applied" Planted;
    K15 "the order of a hash table is part of the state" Equivalent(
        "there are no hash tables: a lint forbids them"
    );
    K16 "a cached response outlives the state from which it was rendered" Planted;
    K17 "the wait of a blocking query begins again at its next server" Planted;
    K18 "an answer has the index of the next entry" Planted;
    K19 "a blocking query keeps waiting at a server that no leader reaches" Planted;

    L01 "a renewal does not restart the timer of its session" Planted;
    L02 "a late renewal is acknowledged without a log entry" Planted;
    L03 "each leader starts the countdowns again" Planted;
    L04 "a session outlives the failure of its check" Planted;
    L05 "a session without checks ends when its agent leaves" Planted;
    L06 "a session that is never renewed does not expire" Planted;
    L07 "snapshots lack the countdowns of sessions" Planted;
    L08 "the end of a session wakes no query for it" Planted;
    L09 "any session can release a lock" Planted;
    L10 "the lock index rises when the holder acquires the lock again" Planted;
    L11 "a queued client gets the newest index as its fencing token" Planted;
    L12 "the deletion of a locked key does not pass the lock on" Planted;
    L13 "the newest waiter gets the lock" Planted;
    L14 "a repeated request loses its place in the queue" Planted;
    L15 "a withdrawal removes the place of a newer request" Planted;
    L16 "a waiter gets the lock after its wait has ended" Planted;
    L17 "a waiter gets the lock during the lock delay" Planted;
    L18 "an ended session stays in the queue" Planted;
    L19 "the request of a client that has disconnected is not withdrawn" Planted;
    L20 "a new leader counts a session down only when it is late" Planted;
    L21 "a leader without a lease renews a session without a quorum" Planted;

    T01 "the log entry of a transaction is not atomic" Planted;
    T02 "`check-session` accepts any session" Planted;
    T03 "a transaction goes on after a failed check-and-set" Planted;
    T04 "a write without a TTL keeps the old one" Planted;
    T05 "all keys with a TTL expire with the first one" Planted;
    T06 "the leader misses the deadlines of keys and lock delays" Planted;

    H01 "a key keeps one version too many" Planted;
    H02 "the history has the rows between the operations of a transaction" Planted;
    H03 "the current version of a key expires" Planted;
    H04 "a key counts as absent before its oldest version" Planted;
    H05 "versions keep the time of a clock that was ahead" Planted;

    C01 "a warning outranks maintenance" Planted;
    C02 "a removed service leaves its checks behind" Planted;
    C03 "an agent changes the rows of another node with its name" Planted;
    C04 "a new address of a node does not change its index" Planted;
    C05 "a new leader marks all members as failed at first" Planted;
    C06 "DNS returns critical instances" Planted;
    C07 "the diagnosis omits a service without a healthy instance" Planted;

    G01 "a refutation has the incarnation that it refutes" Planted;
    G02 "a push/pull revives dead members with an old state" Planted;
    G03 "an old suspicion overrides a newer state of the suspect" Planted;
    G04 "members probe in the order of a list that they share" Planted;
    G05 "a response to an earlier probe counts for the current one" Planted;
    G06 "a suspicion continues after it was refuted" Planted;
    G07 "a member can confirm its own suspicion" Planted;
    G08 "each message is sent only once, in pools of any size" Planted;
    G09 "an older update replaces a newer one in the broadcast queue" Equivalent(
        "a member only broadcasts updates that have changed its view, and only newer ones do"
    );
    G10 "a member that leaves counts as failed" Planted;
    G11 "another address can take over the name of a live member" Planted;
    G12 "packets of other pools are accepted" Planted;
    G13 "events are delivered again, and their times do not advance the clock" Planted;
    G14 "a server believes reports that a client has failed" Planted;
    G15 "a server takes a refutation that others pass on for an answer" Planted;
    G16 "a probe of a client asks no server" Planted;
    G17 "a blocked client declares clients dead that it has never reached" Planted;
    G18 "a server that verifies a suspicion passes it on as its own" Planted;
    G19 "the failed probes of a blocked client count as hearsay" Planted;
    G20 "a leave concerns the member that has its name, with any id" Planted;

    I01 "a leader that is cut off from gossip marks nodes as failed" Planted;
    I02 "a copy of an agent takes its id without a question to the original" Planted;
    I03 "a server does not fetch the gossip key that it has missed" Planted;
    I04 "gossip accepts the members of another cluster" Planted;
    I05 "new servers begin a cluster although they know a server with a log" Planted;
    I06 "a replicator follows a source that was rebuilt without its data" Planted;
    I07 "an expired certificate does not help its node to join again" Planted;
    I08 "a new member accepts any cluster that contacts its address" Planted;
    I09 "of two processes with one id, the older one stays, regardless of the log" Planted;
    I10 "a server counts the vote of a process that its log has superseded" Planted;
    I11 "a follower does not compare its committed entries with those of the leader" Planted;
    I12 "a restart forgets which entries are committed" Planted;
    I13 "a client agent uses the servers of an earlier generation" Planted;
    I14 "a server that a recovery has left out keeps serving" Planted;
    I15 "a client agent returns to a cluster that a restore has superseded" Planted;
    I16 "one server stores another value for a key" Planted;
    I17 "servers do not compare their states" Planted;
    I18 "servers with older disks use a term again" Planted;
    I19 "a client agent learns of a recovery only by gossip" Planted;
    I20 "the current process of a server is not told of its outdated disk" Planted;
    I21 "a snapshot does not wait for the comparison of the compacted terms" Planted;
    I22 "a recovery halts servers that have a leader" Planted;
    I23 "a client agent follows a recovery although its own servers have a leader" Planted;
    I24 "a recovery begins without asking the other servers" Planted;
    I25 "a new server gets its vote, and is ready, beside its dead predecessor" Planted;
    I26 "a copy of a state counts as a second witness" Planted;
    I27 "the earlier side of a recovery accepts writes while it waits for an operator" Planted;
    I28 "a majority that has run all along yields to a needless recovery" Planted;
    I29 "a needless recovery accepts writes beside the majority" Planted;
    I30 "a restart forgets which side of a recovery accepts writes" Planted;
    I31 "a side of a recovery that refuses writes renews sessions" Planted;
    I32 "a server with damaged files begins a new cluster" Planted;
    I33 "a server votes for a log without an entry that it is known to have lost" Planted;
    I34 "a leader keeps a snapshot that it cannot read" Planted;
    I35 "a server with damaged files does not show its empty log to those with torn tails" Planted;

    D01 "servers forget which datacenter a client agent's request is for" Planted;
    D02 "a request that another datacenter has forwarded is forwarded again" Planted;
    D03 "while one datacenter cannot be reached, others are not tried" Planted;
    D04 "a write whose connection is lost is sent to another server" Planted;
    D05 "unreachable servers are not avoided" Planted;
    D06 "the log is flushed only when it is closed" Planted;
    D07 "DNS answers from a state of any age" Planted;
    D08 "a DNS question takes a local token to another datacenter" Planted;
    D09 "a replica acknowledges the change of a copied key, and undoes it" Planted;
    D10 "without a quorum, a query with failover keeps the instances of failed agents" Planted;
    D11 "a server takes each election for the loss of the quorum" Planted;

    E01 "a container that a list lacks is removed without an inspection" Planted;
    E02 "the services of containers are removed when the engine is unreachable" Planted;
    E03 "an event during an inspection causes no further one" Planted;
    E04 "containers are listed only after a new connection" Planted;
    E05 "the services of containers are not restored after a restart" Planted;
    E06 "an inspection that finds a container running clears the mark of its stop signal" Planted;
    E07 "a late event of an earlier run marks a restarted container as stopping" Planted;

    V01 "the update of a view lacks the instances that were removed" Planted;
    V02 "the update of a view is made from a log of changes that does not reach back far enough" Planted;
    V03 "a server that is behind an agent's views updates them" Planted;
    V04 "a view outlives the permission of its token" Planted;
    V05 "the view of a prefix needs the permission for its prefix only" Planted;
    V06 "a new state does not update the views" Planted;
    V07 "a blocking query joins a call that was sent before it" Planted;
    V08 "a view answers without a recent confirmation" Planted;
    V09 "a follower answers a write, and confirms views, before it has applied the write" Planted;
    V10 "a view answers at once, although the agent has passed on a newer answer of a server" Planted;
    V11 "views without rows keep their places, and displace views with rows" Planted;
    V12 "each delivery begins with the oldest view, and has the same length" Planted;
    V13 "an agent that hears no member applies the failures that it declares" Planted;
    V14 "failures that gossip reports may empty an answer" Planted;

    X01 "a write is executed after an inquiry has found that it was not" Planted;
    X02 "a receipt says that each write has succeeded" Planted;
    X03 "snapshots lack the receipts" Planted;
    X04 "a write that was not executed ends as unknown" Planted;
    X05 "a superseded write is sent again although its client has gone" Planted;
    X06 "a closed connection cancels its write" Planted;
    X07 "the leader takes a delayed write without a look at later ones" Planted;

    F01 "a datacenter that has handed over still accepts global writes" Planted;
    F02 "a new primary writes before it has the last change of the previous one" Planted;
    F03 "a datacenter follows an epoch that is not higher than its own" Planted;
    F04 "a datacenter drops its changes beyond a fork without listing them" Planted;
    F05 "a copy keeps the tokens that the primary has deleted" Planted;
    F06 "a datacenter trusts each other one that names a primary" Planted;
    F10 "a planned promotion takes the next epoch without a handover" Planted;
    F11 "a datacenter lists the rows that it shares with the new primary as lost" Planted;
    F12 "a new primary forgets that it has copied the tokens, and allows a bootstrap" Planted;
    F13 "the repetition of a lost deletion is a write" Planted;
    F14 "a global write is acknowledged before the copy in its datacenter has it" Planted;
    F15 "the primary checks the `cas` of another datacenter against its newest version" Planted;
    F16 "a global write counts as refused if its response comes before its copy" Planted;
    F17 "a global write fails if the primary has just handed over" Planted;
    F18 "a datacenter forgets a change beyond a fork if the next primary has the same content" Planted;
    F19 "a retired datacenter is still trusted" Planted;
    F20 "a datacenter does not register" Planted;
    F30 "the authority of a datacenter also vouches for members that have their own" Planted;
    F31 "a server that restarts trusts the authorities in its older state again" Planted;
    F32 "a rotation takes each answer of a member for a confirmation" Planted;
    F33 "a used join token ends the retirement of its datacenter" Planted;
    F34 "a used join token admits a datacenter with another cluster key" Planted;
    F35 "a rotation waits for retired datacenters" Planted;

    P01 "a change is lost if it comes before the client has confirmed the last update" Planted;
    P02 "a read that fails empties the endpoints" Planted;
    P03 "a token that the servers refuse keeps its endpoints" Planted;

    A01 "a cached answer for one caller is given to another" Planted;
    A02 "readers that may see different rows get the same rendering" Planted;
    A03 "a write that has waited for a leader is not authorised again" Planted;
    A04 "a new leader authorises before it has applied the entries of earlier terms" Planted;
    A05 "an unknown token is refused from a stale state" Planted;
    A06 "a parked reader keeps the permissions with which it was parked" Planted;
    A07 "deleting a tree needs the permission for its prefix only" Planted;
    A08 "only the first operation of a transaction is authorised" Planted;
    A09 "a Raft message from a client agent is accepted" Planted;
    A10 "a local token is valid in another datacenter" Planted;
    A11 "each server expires tokens by its own clock" Planted;
    A12 "a prepared query without a token runs with that of its creator" Planted;
    A13 "a reader is not woken when only its permissions have changed" Planted;
    A14 "a rule for `db` does not apply to `DB`" Planted;
    A15 "a TLS session with a client certificate is resumed without a new check" Planted;
    A16 "the wall clock is read only at the start" Planted;
    A17 "the health of a service freezes when its token ends" Planted;
    A18 "a client agent misses the revocation of a token that is not used" Planted;
    A19 "the diagnosis omits the registrations that the servers refuse" Planted;
    A20 "a replicator deletes the keys that its token may not read" Planted;
    A21 "the diagnosis omits a replication that fails" Planted;
    A22 "a refused registration stays in the diagnosis after its cause is gone" Planted;

    O01 "the memory of an answer stays reserved after it was sent" Planted;
    O02 "urgent requests wait in the queue of the large ones" Planted;
    O03 "a client that reads nothing keeps its memory while others wait for it" Planted;
    O04 "a write is refused or repeated if its answer finds no memory" Planted;

    V30 "a stale read does not wait until the follower has what the leader has shown" Planted;
    V31 "a client agent stays with a leader that its follower has lost" Planted;
    V32 "a follower sends any number of client agents to the leader" Planted;
    V15 "`?cached` gets no earlier answer in an outage" Planted;
    V16 "an answer is repeated after the servers have said that it is gone" Planted;
    V17 "the saved cache keeps a view that the servers have refused" Planted;
}

#[test]
fn names_are_unique_and_bugs_that_cannot_be_planted_have_a_reason() {
    let ids: std::collections::BTreeSet<_> = Bug::ALL.iter().map(|it| it.id()).collect();
    assert_eq!(ids.len(), Bug::ALL.len());
    for bug in Bug::ALL {
        match bug.status() {
            Planted => {}
            Equivalent(why) | NotYet(why) => assert!(!why.is_empty(), "{}", bug.id()),
        }
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_bug_is_planted_only_while_its_test_runs() {
    let planted = || (bug!(R01), is_planted(Bug::R02));
    assert_eq!(planted(), (false, false));
    assert_eq!(with(Bug::R01, planted), (true, false));
    let panicked = std::panic::catch_unwind(|| with(Bug::R02, || panic!("found")));
    assert!(panicked.is_err());
    assert_eq!(planted(), (false, false));
    let carried = with(Bug::R02, || carry(planted));
    assert_eq!(with(Bug::R01, carried), (false, true));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic = "seed 7 also fails without the bug R01"]
fn a_violation_counts_for_a_bug_only_if_its_seed_passes_without_it() {
    let run = |seed| (seed == 7 || seed == 6 && bug!(R01)).then_some("RI-1");
    assert_eq!(violation_with(Bug::R01, 5, run), None);
    assert_eq!(violation_with(Bug::R01, 6, run), Some("RI-1"));
    violation_with(Bug::R01, 7, run);
}
