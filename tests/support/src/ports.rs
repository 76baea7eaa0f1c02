//! Allocates free ports below the kernel's ephemeral range (32768 and up). An outgoing connection
//! therefore cannot take a port while it is unbound, for example while a killed broker is down.
//!
//! A broker does not bind its ports until seconds after they are allocated, so another test run
//! could take them in the meantime. To prevent this, ports are reserved in blocks. A test process
//! locks a block by listening on the block's first port until it exits.

use std::collections::VecDeque;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

use tokio::net::TcpSocket;

/// The ports that tests use. The demo's scripts use higher ones (`scripts/lib.sh`).
const RANGE: Range<u16> = 20_000..30_976;
/// The number of ports in a block. The first port is the lock, and the others are allocated to
/// tests.
const BLOCK: u16 = 33;
/// The number of random blocks to try before concluding that none is free.
const MAX_ATTEMPTS: usize = 10_000;
/// The number of later leases that must end before a lease's ports are used again. A test may
/// expect that nothing answers at the address of a proxy that it has dropped, and its clients may
/// still be reconnecting.
const QUARANTINED_LEASES: usize = 300;

struct Block {
    ports: Range<u16>,
    /// The listener that reserves the block for this process.
    _lock: TcpListener,
}

static BLOCKS: Mutex<Vec<Block>> = Mutex::new(Vec::new());

/// Reserves `count` consecutive free ports (at most 32) on 127.0.0.1 until the process exits, and
/// returns the first.
pub fn free_ports(count: u16) -> u16 {
    assert!(count < BLOCK, "cannot reserve {count} consecutive ports");
    let mut blocks = super::lock(&BLOCKS);
    loop {
        for block in blocks.iter_mut() {
            while block.ports.len() >= usize::from(count) {
                let first = block.ports.start;
                let wanted = first..first + count;
                let bound = wanted.clone().find(|port| !is_free(*port));
                // Continue after the allocated ports, or after the port that is already in use.
                block.ports.start = bound.map_or(wanted.end, |port| port + 1);
                if bound.is_none() {
                    return first;
                }
            }
        }
        let found = (0..MAX_ATTEMPTS).find_map(|_| try_lock_block());
        blocks.push(found.expect("a free block of ports"));
    }
}

/// The ports of ended leases, oldest first.
static RETURNED: Mutex<VecDeque<Range<u16>>> = Mutex::new(VecDeque::new());

/// Consecutive ports that are reserved until this value is dropped. One process starts more proxies
/// than the range has room for.
pub struct Lease(Range<u16>);

impl Lease {
    /// Reserves `count` consecutive free ports.
    pub fn new(count: u16) -> Self {
        let mut returned = super::lock(&RETURNED);
        while returned.len() > QUARANTINED_LEASES
            && let Some(ports) = returned.pop_front()
        {
            if ports.len() == usize::from(count) && ports.clone().all(is_free) {
                return Self(ports);
            }
        }
        let first = free_ports(count);
        Self(first..first + count)
    }

    /// Returns the first port.
    pub fn first(&self) -> u16 {
        self.0.start
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        super::lock(&RETURNED).push_back(self.0.clone());
    }
}

/// Returns whether a server can listen on this port.
///
/// A child process that another test is starting holds a copy of every socket until it calls
/// `exec`. This socket therefore never listens, so that such a copy cannot keep the server from
/// binding the port.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}

/// Locks a random block, or returns `None` if it is already taken.
fn try_lock_block() -> Option<Block> {
    let random = RandomState::new().build_hasher().finish();
    let number = (random % u64::from(RANGE.len() as u16 / BLOCK)) as u16;
    let first = RANGE.start + number * BLOCK;
    let lock = TcpListener::bind(("127.0.0.1", first)).ok()?;
    Some(Block {
        ports: first + 1..first + BLOCK,
        _lock: lock,
    })
}
