//! Finds the process at the other end of a loopback connection through `/proc`, and kills it.

use std::fs;
use std::io;
use std::net::SocketAddr;

use rustix::fs::{Dir, readlinkat};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Socket {
    /// The address of the caller.
    pub(crate) peer: SocketAddr,
    /// The address of the proxy.
    pub(crate) local: SocketAddr,
}

/// A calling process.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) pid: u32,
    /// The Lambda function that the process runs.
    pub(crate) function: Option<String>,
}

/// Finds the calling process. `likely` are the process ids that are searched first.
pub(crate) fn find(socket: Socket, likely: &[u32]) -> Option<Caller> {
    let pid = owner(inode(socket)?, likely)?;
    Some(Caller { pid, function: environment(pid, "AWS_LAMBDA_FUNCTION_NAME") })
}

/// Kills the calling process with SIGKILL and returns its id. It must be a descendant of the process `root`.
pub(crate) fn kill(socket: Socket, root: Option<u32>) -> io::Result<u32> {
    let refuse = |why: String| io::Error::new(io::ErrorKind::PermissionDenied, why);
    let root = root.ok_or_else(|| refuse("the emulator's process id is not set".to_owned()))?;
    let inode = inode(socket).ok_or_else(|| refuse("the caller's socket is gone".to_owned()))?;
    let pid = owner(inode, &[]).ok_or_else(|| refuse("no process owns the caller's socket".to_owned()))?;
    let raw = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let raw = raw.ok_or_else(|| refuse(format!("{pid} is no process id")))?;
    // The descriptor refers to this process even if its id is used again. The checks follow after it is
    // opened, so they check the same process that gets the signal.
    let process = pidfd_open(raw, PidfdFlags::empty())?;
    if pid == std::process::id() || !ancestors(pid).any(|ancestor| ancestor == root) {
        return Err(refuse(format!("process {pid} does not descend from the emulator, process {root}")));
    }
    if !owns(pid, inode) {
        return Err(refuse(format!("process {pid} has closed the socket")));
    }
    pidfd_send_signal(process, Signal::KILL)?;
    Ok(pid)
}

/// Returns the inode of the caller's socket.
fn inode(socket: Socket) -> Option<u64> {
    // The tables hold all connections of the last minute too, and take a tenth of a second to read when there were many.
    inode_by_netlink(socket).unwrap_or_else(|_| inode_in_tables(socket))
}

/// Asks the kernel for this one socket (`man 7 sock_diag`).
fn inode_by_netlink(socket: Socket) -> io::Result<Option<u64>> {
    const REQUEST: u16 = 1;
    const ERROR: u16 = 2;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    /// Length of the header, and where an answer has the inode.
    const HEADER: usize = 16;
    const INODE: usize = 84;
    let unknown = || io::Error::new(io::ErrorKind::InvalidData, "not an answer of sock_diag");
    let (SocketAddr::V4(peer), SocketAddr::V4(local)) = (socket.peer, socket.local) else {
        return Err(unknown());
    };

    // `struct inet_diag_req_v2`: family, protocol, nothing, states, and the two ends.
    let mut request = vec![u8::try_from(AddressFamily::INET.as_raw()).unwrap_or_default(), 6, 0, 0];
    request.extend(u32::MAX.to_ne_bytes());
    request.extend(peer.port().to_be_bytes());
    request.extend(local.port().to_be_bytes());
    for address in [peer.ip(), local.ip()] {
        request.extend(address.octets());
        request.extend([0; 12]);
    }
    // Any interface, any cookie.
    request.extend(0_u32.to_ne_bytes());
    request.extend(u64::MAX.to_ne_bytes());
    // `struct nlmsghdr`: length, type, flags, number, port.
    let mut message = Vec::new();
    message.extend(u32::try_from(HEADER + request.len()).unwrap_or_default().to_ne_bytes());
    message.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    message.extend(REQUEST.to_ne_bytes());
    message.extend([0; 8]);
    message.extend(request);

    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    send(&kernel, &message, SendFlags::empty())?;
    let mut answer = [0; 1024];
    let (length, _) = recv(&kernel, &mut answer[..], RecvFlags::empty())?;
    let answer = &answer[..length];
    let number =
        |at: usize| answer.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map(i32::from_ne_bytes);
    let kind = answer.get(4..6).and_then(|bytes| bytes.try_into().ok()).map(u16::from_ne_bytes);
    match (kind, number(HEADER), number(INODE)) {
        // Zero once the process has closed it.
        (Some(SOCK_DIAG_BY_FAMILY), _, Some(inode)) => {
            Ok(u64::try_from(inode).ok().filter(|inode| *inode != 0))
        }
        (Some(ERROR), Some(error), _) if error == -Errno::NOENT.raw_os_error() => Ok(None),
        _ => Err(unknown()),
    }
}

fn inode_in_tables(socket: Socket) -> Option<u64> {
    ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .find_map(|table| table.lines().find_map(|line| inode_of_line(line, socket)))
}

/// Parses a line of the socket table,
/// `sl local_address rem_address st tx:rx tr:when retrnsmt uid timeout inode …`. Returns the inode if the
/// line describes the caller's socket.
fn inode_of_line(line: &str, socket: Socket) -> Option<u64> {
    let mut columns = line.split_ascii_whitespace();
    let local = columns.nth(1)?;
    let remote = columns.next()?;
    if !(is_address(local, socket.peer) && is_address(remote, socket.local)) {
        return None;
    }
    let inode = columns.nth(6)?.parse().ok()?;
    // The inode is zero after the process has closed the socket.
    (inode != 0).then_some(inode)
}

/// Whether an address of the socket table, such as `0100007F:1F90`, is this address. In the IPv6 table, an
/// IPv4 address ends in the same digits.
fn is_address(hex: &str, address: SocketAddr) -> bool {
    let Some((ip, port)) = hex.split_once(':') else { return false };
    let SocketAddr::V4(address) = address else { return false };
    let number = u32::from_ne_bytes(address.ip().octets());
    u16::from_str_radix(port, 16) == Ok(address.port()) && ip.ends_with(&format!("{number:08X}"))
}

/// Returns the process that has opened the socket. If a child process has inherited the socket, this is the
/// parent.
fn owner(inode: u64, likely: &[u32]) -> Option<u32> {
    // An earlier caller is older than the socket, so it cannot have inherited it. That spares a search of its parent, the
    // emulator, which has the other ends of all connections.
    if let Some(&pid) = likely.iter().find(|&&pid| owns(pid, inode)) {
        return Some(pid);
    }
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let mut others: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    // New processes are searched first, because the older ones are probably in `likely`.
    others.sort_unstable_by(|a, b| b.cmp(a));
    let mut pid = others.into_iter().find(|&pid| !likely.contains(&pid) && owns(pid, inode))?;
    while let Some(parent) = parent(pid).filter(|&parent| owns(parent, inode)) {
        pid = parent;
    }
    Some(pid)
}

fn owns(pid: u32, inode: u64) -> bool {
    let target = format!("socket:[{inode}]");
    let Ok(folder) = fs::File::open(format!("/proc/{pid}/fd")) else { return false };
    let Ok(descriptors) = Dir::read_from(&folder) else { return false };
    // Links are read relative to the open folder, so that the kernel does not look up the process again for each.
    descriptors
        .map_while(Result::ok)
        .filter_map(|entry| readlinkat(&folder, entry.file_name(), []).ok())
        .any(|link| link.as_bytes() == target.as_bytes())
}

fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the name in parentheses, which may contain any character. The state and the parent
    // follow after the last parenthesis.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_ascii_whitespace().nth(1)?.parse().ok()
}

fn ancestors(pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(parent(pid), |&pid| parent(pid))
}

fn environment(pid: u32, name: &str) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut variables =
        environment.split(|byte| *byte == 0).filter_map(|variable| std::str::from_utf8(variable).ok());
    variables.find_map(|variable| Some(variable.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_socket_of_the_caller_is_found_in_the_socket_table() {
        let socket = Socket {
            peer: SocketAddr::from(([127, 0, 0, 1], 0xA001)),
            local: SocketAddr::from(([127, 0, 0, 1], 0x1F90)),
        };
        for (line, inode) in [
            (
                "1: 0100007F:A001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000 0 0 4711 1 0",
                Some(4711),
            ),
            ("1: 0100007F:A001 0100007F:1F90 06 00000000:00000000 03:00000000 00000000 0 0 0 3 0", None),
            ("1: 0100007F:1F90 0100007F:A001 01 00000000:00000000 00:00000000 00000000 0 0 4712 1 0", None),
            (
                "1: 0000000000000000FFFF00000100007F:A001 0000000000000000FFFF00000100007F:1F90 01 \
                 00000000:00000000 00:00000000 00000000 0 0 4713 1 0",
                Some(4713),
            ),
            ("sl local_address rem_address st", None),
        ] {
            assert_eq!(inode_of_line(line, socket), inode, "{line}");
        }
    }

    #[test]
    fn the_kernel_and_the_tables_name_the_same_inode() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let socket = Socket { peer: caller.local_addr().unwrap(), local: caller.peer_addr().unwrap() };
        let inode = inode_in_tables(socket);
        assert!(inode.is_some_and(|inode| owns(std::process::id(), inode)));
        assert_eq!(inode_by_netlink(socket).unwrap(), inode);
        let nobody = Socket { peer: SocketAddr::from(([127, 0, 0, 1], 1)), ..socket };
        assert_eq!(inode_by_netlink(nobody).unwrap(), None);
    }

    #[test]
    fn this_process_has_a_parent() {
        assert!(ancestors(std::process::id()).any(|pid| pid == 1));
    }
}
