//! Lines of JSON on a Unix socket, between the daemon and a helper process.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener as StdListener, UnixStream as StdStream};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};

/// One end of a connection.
#[derive(Debug)]
pub struct JsonChannel {
    pub receiver: JsonReceiver,
    pub writer: OwnedWriteHalf,
}

#[derive(Debug)]
pub struct JsonReceiver(Lines<BufReader<OwnedReadHalf>>);

impl JsonChannel {
    pub fn new(stream: UnixStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self { receiver: JsonReceiver(BufReader::new(reader).lines()), writer }
    }

    pub fn from_std(stream: StdStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream).map(Self::new)
    }

    /// Returns the connection that this process has inherited as its standard input.
    pub fn from_stdin() -> io::Result<Self> {
        Self::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())
    }

    pub async fn send(&mut self, value: &(impl Serialize + Sync)) -> io::Result<()> {
        self.send_line(&serde_json::to_string(value)?).await
    }

    pub async fn send_line(&mut self, text: &str) -> io::Result<()> {
        self.writer.write_all(format!("{text}\n").as_bytes()).await
    }
}

impl JsonReceiver {
    /// Cancel safe.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(serde_json::from_str(&self.receive_line().await?)?)
    }

    /// Cancel safe. Fails with `UnexpectedEof` once the other end is closed.
    pub async fn receive_line(&mut self) -> io::Result<String> {
        let exited = || io::Error::new(io::ErrorKind::UnexpectedEof, "the process has exited");
        self.0.next_line().await?.ok_or_else(exited)
    }
}

/// Returns the control socket that this process has inherited as its standard input.
pub fn control_socket() -> io::Result<UnixListener> {
    let listener = StdListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Waits for the daemon's next valid command on a control socket, and returns it with the channel for the reply.
pub async fn receive_command<T: DeserializeOwned>(
    listener: &UnixListener,
) -> io::Result<(T, JsonChannel)> {
    loop {
        let mut channel = JsonChannel::new(listener.accept().await?.0);
        if let Ok(command) = channel.receiver.receive().await {
            return Ok((command, channel));
        }
    }
}
