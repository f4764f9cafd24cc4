//! How the turn passes from one thread to the next.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{Life, MAPPED, READINESS, World, kernel, with};

/// The deadline of a wait without a time limit.
pub const NEVER: i64 = i64::MAX;

/// The nanoseconds that each turn takes.
const TURN: i64 = 2_000;

/// What can end a thread's wait before its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(usize)]
pub enum Wait {
    Nothing,
    /// A descriptor that the thread has given to [`World::watch`] becomes ready.
    Descriptor,
    /// Another thread of the process wakes the futex at this address.
    Futex(usize),
    /// Any thread ends.
    EndOfThread,
}

#[repr(C)]
pub(crate) struct Thread {
    /// Becomes 1 when the thread gets the turn.
    bell: AtomicU32,
    is_used: bool,
    process: usize,
    wait: Wait,
    /// From this time on, the thread can get the turn.
    deadline: i64,
    /// Whether its last wait ended before the deadline.
    is_woken: bool,
}

impl Thread {
    const fn wake(&mut self) {
        (self.wait, self.deadline, self.is_woken) = (Wait::Nothing, 0, true);
    }
}

/// Lets other threads run until `wait` or the deadline ends. Returns whether the wait ended early.
pub fn wait(wait: Wait, deadline: i64) -> bool {
    let (me, next) = with(|world| {
        let me = world.running;
        let thread = &mut world.threads[me];
        (thread.wait, thread.deadline, thread.is_woken) = (wait, deadline, false);
        (me, world.choose())
    });
    if next == me {
        raise_signal();
    } else {
        ring(next);
        await_turn(me);
    }
    with(|world| world.threads[me].is_woken)
}

/// Sleeps in real time until the thread gets the turn.
pub fn await_turn(me: usize) {
    while bell(me).swap(0, Ordering::SeqCst) == 0 {
        kernel::sleep_while_zero(bell(me));
    }
    // What an ending thread still does, such as freeing its stack, must not race with this turn.
    let ending = with(|world| std::mem::take(&mut world.ending));
    while ending != [0, 0] && kernel::signal_thread(ending, 0) {
        kernel::sleep(Duration::from_micros(20));
    }
    raise_signal();
}

/// Gives up the calling thread's turn for good.
pub fn end_thread() {
    with(|world| {
        world.threads[world.running].is_used = false;
        world.ending = kernel::own_ids();
        world.wake(usize::MAX, |thread| thread.wait == Wait::EndOfThread);
    });
    pass_turn();
}

/// Notes the end of the process with this id, and passes the turn on. Returns `false` if it was not that
/// process's turn, which means that something outside of the history has killed it.
pub fn bury(id: libc::pid_t, status: i32) -> bool {
    let (ended, ended_id) =
        with(|world| (world.running_process(), world.processes[world.running_process()].id));
    if ended_id != id {
        return false;
    }
    with(|world| {
        (world.processes[ended].life, world.processes[ended].status) = (Life::Ended, status);
        for thread in world.threads.iter_mut().filter(|thread| thread.process == ended) {
            thread.is_used = false;
        }
    });
    pass_turn();
    true
}

/// Chooses the next thread and wakes it, for a caller that takes no turns.
pub fn pass_turn() {
    ring(with(World::choose));
}

/// The number of turns so far, for a caller that takes none.
pub fn turns() -> u64 {
    // SAFETY: the world is mapped, and this field is atomic.
    unsafe { (*MAPPED.load(Ordering::Relaxed)).turns.load(Ordering::Relaxed) }
}

fn bell(thread: usize) -> &'static AtomicU32 {
    // SAFETY: the world stays mapped, and this field is atomic.
    unsafe { &(*MAPPED.load(Ordering::Relaxed)).threads[thread].bell }
}

fn ring(thread: usize) {
    bell(thread).store(1, Ordering::SeqCst);
    kernel::wake(bell(thread));
}

/// Raises the signal that the running process has got, so that its handler runs within this turn.
fn raise_signal() {
    let signal = with(|world| std::mem::take(&mut world.processes[world.running_process()].signal));
    if signal != 0 {
        kernel::signal_thread(kernel::own_ids(), signal);
    }
}

impl World {
    pub const fn process_of(&self, thread: usize) -> usize {
        self.threads[thread].process
    }

    /// The process whose thread has the turn.
    pub const fn running_process(&self) -> usize {
        self.process_of(self.running)
    }

    /// The machine whose thread has the turn.
    pub const fn running_machine(&self) -> usize {
        self.processes[self.running_process()].machine
    }

    /// Enters a thread that is about to be started, and returns its number.
    pub fn add_thread(&mut self, process: usize) -> usize {
        let free = self.threads.iter().position(|thread| !thread.is_used);
        let number = free.expect("the table of threads has room");
        let bell = AtomicU32::new(0);
        self.threads[number] =
            Thread { bell, is_used: true, process, wait: Wait::Nothing, deadline: 0, is_woken: false };
        self.threads_end = self.threads_end.max(number + 1);
        number
    }

    /// Sends a signal to a process. None of its threads goes on before the signal is raised.
    pub fn signal(&mut self, process: usize, signal: i32) {
        self.processes[process].signal = signal;
        self.processes[process].paused_until = 0;
        // Each caller of `wait` copes with a wait that ends early.
        self.wake(1, |thread| thread.process == process);
    }

    /// Wakes up to `most` threads of the running process that wait for a futex, and returns their number.
    pub fn wake_futex(&mut self, address: usize, most: usize) -> usize {
        let process = self.running_process();
        self.wake(most, |thread| thread.process == process && thread.wait == Wait::Futex(address))
    }

    /// Makes the running thread's next [`Wait::Descriptor`] end when a descriptor has one of these events.
    pub fn watch(&self, descriptor: RawFd, events: u32) {
        let mut event =
            libc::epoll_event { events: events | libc::EPOLLONESHOT as u32, u64: self.running as u64 };
        // SAFETY: the kernel only reads the event.
        unsafe {
            if libc::epoll_ctl(READINESS, libc::EPOLL_CTL_MOD, descriptor, &raw mut event) != 0 {
                libc::epoll_ctl(READINESS, libc::EPOLL_CTL_ADD, descriptor, &raw mut event);
            }
        }
    }

    fn wake(&mut self, most: usize, is_chosen: impl Fn(&Thread) -> bool) -> usize {
        let threads = self.threads[..self.threads_end].iter_mut();
        threads.filter(|thread| thread.is_used && is_chosen(thread)).take(most).map(Thread::wake).count()
    }

    /// Wakes the threads whose descriptors have become ready.
    fn collect_readiness(&mut self) {
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; 128];
        let arguments = [READINESS.into(), events.as_mut_ptr() as i64, events.len() as i64];
        // SAFETY: the kernel writes at most as many events as the array has.
        let count = unsafe { kernel::call(libc::SYS_epoll_wait, arguments) };
        for event in &events[..count as usize] {
            let thread = &mut self.threads[event.u64 as usize];
            if thread.wait == Wait::Descriptor {
                thread.wake();
            }
        }
    }

    /// Gives the turn to a random thread that can go on. If none can, the clock jumps to the next deadline.
    fn choose(&mut self) -> usize {
        self.collect_readiness();
        let random = self.draw() as usize;
        let deadlines = || {
            let threads = self.threads[..self.threads_end].iter().enumerate();
            threads.filter(|(_, thread)| thread.is_used).map(|(number, thread)| {
                (number, thread.deadline.max(self.processes[thread.process].paused_until))
            })
        };
        let earliest = deadlines().map(|(_, deadline)| deadline).min().filter(|deadline| *deadline != NEVER);
        let now = earliest.expect("some thread waits with a time limit").max(self.now);
        let ready = || deadlines().filter(|(_, deadline)| *deadline <= now);
        let (chosen, _) = ready().nth(random % ready().count()).expect("a thread is ready");

        self.running = chosen;
        self.now = now + TURN;
        self.hash = (self.hash ^ chosen as u64 ^ ((self.now as u64) << 12)).wrapping_mul(0x0100_0000_01b3);
        self.turns.fetch_add(1, Ordering::Relaxed);
        chosen
    }
}
