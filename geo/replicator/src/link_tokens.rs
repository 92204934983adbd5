//! Link tokens from `geo.link_token_files`, which keep the secret out of the control log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use meridian_model::Region;
use meridian_model::limits::LINK_TOKEN_BYTES_MAX;
use meridian_model::link::LinkTokens;

/// The maximum size of a token file, which leaves room for whitespace.
const FILE_BYTES_MAX: usize = 4 * LINK_TOKEN_BYTES_MAX;

/// The token files of this node, by the region to which each token is presented.
pub(crate) struct TokenFiles(BTreeMap<Region, TokenFile>);

struct TokenFile {
    path: PathBuf,
    /// The last valid token in the file. Empty if there has been none.
    token: String,
    /// Why the last read failed, so that a failure is logged once.
    failure: Option<String>,
}

impl TokenFiles {
    /// Reads no file yet.
    pub(crate) fn new(paths: &BTreeMap<Region, PathBuf>) -> Self {
        let unread = |path: &PathBuf| TokenFile { path: path.clone(), token: String::new(), failure: None };
        Self(paths.iter().map(|(region, path)| (region.clone(), unread(path))).collect())
    }

    /// Reads the files, and returns whether a token has changed. An unusable file keeps its last token.
    pub(crate) async fn reload(&mut self) -> bool {
        let mut changed = false;
        for (region, file) in &mut self.0 {
            let path = file.path.clone();
            // The runtime is shutting down.
            let Ok(found) = tokio::task::spawn_blocking(move || read(&path)).await else { break };
            match found {
                Ok(token) => {
                    changed |= token != file.token;
                    (file.token, file.failure) = (token, None);
                }
                Err(why) if file.failure.as_ref() == Some(&why) => {}
                Err(why) => {
                    let path = file.path.display();
                    tracing::error!(%region, %path, %why, "cannot read a token of geo.link_token_files");
                    file.failure = Some(why);
                }
            }
        }
        changed
    }

    /// Sets the token that the link to `region` presents, unless the link stores one.
    pub(crate) fn supply(&self, region: &Region, tokens: &mut LinkTokens) {
        if let Some(file) = self.0.get(region).filter(|_| tokens.shown.is_empty()) {
            tokens.shown.clone_from(&file.token);
        }
    }
}

/// Reads a token, which blocks. The error never quotes the file.
fn read(path: &Path) -> Result<String, String> {
    let mut text = String::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text).map_err(|error| error.to_string())?;
    let token = text.trim();
    let fits = text.len() <= FILE_BYTES_MAX && (1..=LINK_TOKEN_BYTES_MAX).contains(&token.len());
    match fits && token.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => Ok(token.to_owned()),
        false => Err(format!(
            "a token must be 1 to {LINK_TOKEN_BYTES_MAX} printable ASCII characters without spaces"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str) -> Region {
        Region::parse(name).expect("a region")
    }

    /// The token that a link to the region `to` presents if it stores `stored`.
    fn presented(files: &TokenFiles, to: &str, stored: &str) -> String {
        let mut tokens = LinkTokens { shown: stored.into(), believed: Vec::new() };
        files.supply(&region(to), &mut tokens);
        tokens.shown
    }

    #[tokio::test]
    async fn file_supplies_only_its_own_link_and_only_without_a_stored_token() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "from-file\n").expect("written");
        let mut files = TokenFiles::new(&BTreeMap::from([(region("us"), file.path().to_path_buf())]));
        assert!(files.reload().await);
        assert_eq!(presented(&files, "us", ""), "from-file");
        assert_eq!(presented(&files, "us", "stored"), "stored");
        assert_eq!(presented(&files, "ap", ""), "");
    }

    #[tokio::test]
    async fn reload_takes_a_new_token_and_keeps_the_old_one_over_an_invalid_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut files = TokenFiles::new(&BTreeMap::from([(region("us"), file.path().to_path_buf())]));
        let long = "x".repeat(LINK_TOKEN_BYTES_MAX + 1);
        for (text, changes, token) in [
            ("old", true, "old"),
            ("old\n", false, "old"),
            ("", false, "old"),
            ("two words", false, "old"),
            (long.as_str(), false, "old"),
            ("new", true, "new"),
        ] {
            std::fs::write(file.path(), text).expect("written");
            assert_eq!(files.reload().await, changes, "{text}");
            assert_eq!(presented(&files, "us", ""), token, "{text}");
        }
    }
}
