//! Writes stdout on a dedicated thread, so that a slow reader blocks neither group heartbeats nor
//! Ctrl-C.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::mpsc as std_mpsc;

use tokio::sync::mpsc;

/// A handle to the stdout writer thread.
pub(super) struct Output {
    texts: std_mpsc::Sender<Vec<u8>>,
    written: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl Output {
    /// Starts the writer thread.
    ///
    /// # Errors
    /// Fails if stdout is not open.
    pub(super) fn start() -> io::Result<Self> {
        // Write through a duplicate of the stdout descriptor, to bypass the standard library's lock
        // and line buffer.
        let mut to = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let (texts, from) = std_mpsc::channel::<Vec<u8>>();
        let (done, written) = mpsc::channel(1);
        // The writer thread ends when the `Output` is dropped or, if it is blocked on a write, with
        // the process.
        std::thread::Builder::new().name("stdout".to_owned()).spawn(move || {
            for mut text in from {
                let result = to.write_all(&text).map(|()| {
                    text.clear();
                    text
                });
                if done.blocking_send(result).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { texts, written })
    }

    /// Writes all of `text` and returns the emptied buffer for reuse. Only one write may be in
    /// flight: after a cancelled call, no further writes are possible.
    ///
    /// # Errors
    /// Returns the error of the underlying write.
    pub(super) async fn write(&mut self, text: Vec<u8>) -> io::Result<Vec<u8>> {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        self.texts.send(text).map_err(|_| gone())?;
        self.written.recv().await.ok_or_else(gone)?
    }
}
