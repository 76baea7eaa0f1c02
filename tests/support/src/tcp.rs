//! The building blocks of TCP relays: the accept loop, the two directions of a connection, and
//! Kafka's framing.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use socket2::{Domain, Socket, Type};

/// Listens on a free loopback port until the process ends, and serves each connection on its own
/// thread.
pub fn listen(serve: impl Fn(&TcpStream) -> io::Result<()> + Send + Sync + 'static) -> SocketAddr {
    listen_while(|| true, serve)
}

/// Listens like [`listen`], but calls `is_open` whenever a connection arrives, and closes the port
/// if it returns false.
pub fn listen_while(
    is_open: impl Fn() -> bool + Send + 'static,
    serve: impl Fn(&TcpStream) -> io::Result<()> + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = Arc::new(serve);
    thread::spawn(move || {
        for client in listener.incoming().flatten().take_while(|_| is_open()) {
            let serve = Arc::clone(&serve);
            thread::spawn(move || serve(&client));
        }
    });
    address
}

/// Connects to `server`, and runs `requests` and `responses` concurrently. Each function is given
/// the socket to read from and the socket to write to. Both sockets are shut down as soon as either
/// function returns.
pub fn forward(
    client: &TcpStream,
    server: impl ToSocketAddrs,
    requests: impl FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send,
    responses: impl FnOnce(&TcpStream, &TcpStream) -> io::Result<()>,
) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let close = || {
        let _ = client.shutdown(Shutdown::Both);
        let _ = server.shutdown(Shutdown::Both);
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = requests(client, &server);
            close();
        });
        let _ = responses(&server, client);
        close();
    });
    Ok(())
}

/// Connects to a local server from this loopback address, so that the client appears to be another
/// host.
pub fn connect_from(source: &str, server: impl ToSocketAddrs) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket
        .bind(&SocketAddr::new(source.parse().unwrap(), 0).into())
        .unwrap();
    socket
        .connect(&server.to_socket_addrs().unwrap().next().unwrap().into())
        .unwrap();
    socket.set_tcp_nodelay(true).unwrap();
    socket.into()
}

/// Reads a Kafka frame and returns it without its length prefix.
pub fn read_frame(mut stream: &TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

/// Writes a length prefix followed by `frame`.
pub fn write_frame(mut stream: &TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}
