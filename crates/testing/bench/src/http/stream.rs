//! The client's connection, plain or with TLS.

use std::io::ErrorKind;
use std::net::Ipv4Addr;

use queen_tls::ClientStream;
use queen_tls::testing::TlsConnector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// What a client needs for a node with TLS and authentication.
pub(crate) struct Credentials {
    pub(crate) connector: TlsConnector,
    /// The `authorization` header as a whole line.
    pub(crate) header: String,
}

pub(super) enum Stream {
    Plain(TcpStream),
    Tls(Box<ClientStream<TcpStream>>),
}

impl Stream {
    pub(super) async fn open(port: u16, credentials: Option<&Credentials>) -> anyhow::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        let Some(credentials) = credentials else { return Ok(Self::Plain(stream)) };
        let stream = credentials.connector.connect(Ipv4Addr::LOCALHOST.into(), stream).await?;
        Ok(Self::Tls(Box::new(stream)))
    }

    pub(super) async fn write_all(&mut self, mut bytes: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::Plain(stream) => {
                while !bytes.is_empty() {
                    match stream.try_write(bytes) {
                        Ok(count) => bytes = &bytes[count..],
                        Err(error) if error.kind() == ErrorKind::WouldBlock => {
                            stream.writable().await?;
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await?;
            }
        }
        Ok(())
    }

    /// Appends to `input`; 0 at the end of the stream.
    pub(super) async fn read(&mut self, input: &mut Vec<u8>) -> anyhow::Result<usize> {
        match self {
            Self::Plain(stream) => loop {
                stream.readable().await?;
                match stream.try_read_buf(input) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    result => return Ok(result?),
                }
            },
            Self::Tls(stream) => Ok(stream.read_buf(input).await?),
        }
    }
}
