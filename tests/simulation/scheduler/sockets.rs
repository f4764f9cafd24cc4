//! Outgoing connections, which get a predictable port and may be redirected to the relay of the driver.

use std::ffi::c_int;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};

use libc::{sockaddr, sockaddr_in, socklen_t};
use world::{CLIENTS, RELAY_PORT, SILENT_PORT};

const LENGTH: socklen_t = size_of::<sockaddr_in>() as socklen_t;

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    // SAFETY: the arguments are the caller's, and the family tells the type of the address.
    unsafe {
        let connect = real!(connect: fn(c_int, *const sockaddr, socklen_t) -> c_int);
        if c_int::from((*address).sa_family) != libc::AF_INET {
            return connect(socket, address, length);
        }
        let wanted = *address.cast::<sockaddr_in>();
        let ip = Ipv4Addr::from_bits(u32::from_be(wanted.sin_addr.s_addr));
        let target = raw(route(SocketAddrV4::new(ip, u16::from_be(wanted.sin_port))));

        while libc::bind(socket, std::ptr::from_ref(&raw(next_source())).cast(), LENGTH) != 0 {}
        connect(socket, std::ptr::from_ref(&target).cast(), LENGTH)
    }
}

/// The next address of the running machine for an outgoing connection. The kernel would choose at random.
fn next_source() -> SocketAddrV4 {
    const FIRST_PORT: u32 = 20_000;
    const PORTS: u32 = 45_000;
    world::with(|world| {
        let machine = world.running_machine();
        let connections = &mut world.machines[machine].connections;
        *connections += 1;
        SocketAddrV4::new(world::address(machine), (FIRST_PORT + *connections % PORTS) as u16)
    })
}

/// Where a connection to `wanted` really goes.
fn route(wanted: SocketAddrV4) -> SocketAddrV4 {
    let (from, has_relay, machines) =
        world::with(|world| (world.running_machine(), world.has_relay, world.machines));
    let to = world::machine_at(*wanted.ip()).filter(|to| has_relay && from != CLIENTS && *to != from);
    let Some(to) = to else { return wanted };

    if machines[from].cannot_connect_to[to] {
        return SocketAddrV4::new(world::address(CLIENTS), SILENT_PORT);
    }
    // A port without a listener must refuse the connection, because brokers notice a crash by that.
    let has_listener = TcpListener::bind(wanted).is_err();
    if has_listener { SocketAddrV4::new(world::address(CLIENTS), RELAY_PORT + to as u16) } else { wanted }
}

const fn raw(address: SocketAddrV4) -> sockaddr_in {
    sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    }
}
