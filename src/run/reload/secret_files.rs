//! Detects rotated password, token and store option files. Their content is compared, because
//! kubelet swaps symlinks.

use sizegate_config::WatchedFile;

/// The secret files of the configuration, as they were at the last attempt to load them.
pub(super) struct SecretFiles {
    loaded: Vec<WatchedFile>,
    /// The changed content seen at the last poll. A key id and its secret are two files, and a file
    /// may be half written, so a change counts only after staying the same for one polling
    /// interval.
    changing: Option<Vec<WatchedFile>>,
}

impl SecretFiles {
    pub(super) const fn new(loaded: Vec<WatchedFile>) -> Self {
        Self {
            loaded,
            changing: None,
        }
    }

    /// Returns whether the files have changed and are stable. Each change is reported once, even if
    /// it cannot be loaded.
    pub(super) async fn have_changed(&mut self) -> bool {
        let files = self.loaded.clone();
        let read =
            sizegate_net::run_blocking(move || files.iter().map(WatchedFile::read_again).collect());
        let now: Vec<WatchedFile> = match read.await {
            Ok(now) if now != self.loaded => now,
            _ => {
                self.changing = None;
                return false;
            }
        };
        let before = self.changing.take();
        if before.as_ref() == Some(&now) {
            self.loaded = now;
            return true;
        }
        self.changing = Some(now);
        false
    }
}
