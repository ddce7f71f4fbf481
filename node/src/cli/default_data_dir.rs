//! Chooses between `log.dirs` and `--default-data-dir`, which the systemd unit passes.
//!
//! The unit of releases up to 0.1.5 overrode `log.dirs`. An upgraded node can therefore have its data in the
//! default directory although its file names another one, where it must not start empty.

use highwater_broker::config::{ConfigLoader, NodeConfig};
use highwater_operations::CliError;
use std::path::Path;

const FLAG: &str = "--default-data-dir";

/// Points `loader` at `default` if the node must use that directory. Also returns a warning if that overrides
/// `log.dirs`.
pub(super) fn apply(loader: ConfigLoader, default: &str) -> Result<(ConfigLoader, Option<String>), CliError> {
    let with_default = loader.clone().flag(FLAG, "log.dirs", default);
    let has_default_data = has_node_data(Path::new(default));
    let config = match loader.clone().finish() {
        Ok(config) => config,
        // The older unit also hid an unusable value, such as a list. Other errors recur with the default.
        Err(error) if has_default_data => {
            return Ok((
                with_default,
                Some(format!("this node keeps its data in {default}, and ignores log.dirs: {error}")),
            ));
        }
        Err(error) => return Err(CliError::usage(error)),
    };
    if !is_data_dir_set(&config) || is_same_directory(&config.data_dir, Path::new(default)) {
        return Ok((with_default, None));
    }
    let configured = config.data_dir.display();
    if has_default_data && has_node_data(&config.data_dir) {
        return Err(CliError::usage(format!(
            "both log.dirs={configured} and {default} contain a node's data. To use {default}, remove log.dirs from \
             the settings. To use {configured}, move the contents of {default} away"
        )));
    }
    if has_default_data {
        let warning = format!(
            "log.dirs={configured} has no effect, because this node's data are in {default}. Stop the node and move \
             the contents of {default} there, or remove the setting"
        );
        return Ok((with_default, Some(warning)));
    }
    // Kafka's sample file names a directory in /tmp, which systemd deletes whenever the service stops.
    if is_temporary(&config.data_dir) && !is_temporary(Path::new(default)) {
        return Err(CliError::usage(format!(
            "log.dirs={configured} is a temporary directory, which a service loses when it stops. Name another \
             directory, or remove the setting to use {default}"
        )));
    }
    Ok((loader, None))
}

/// Creates the data directory, and names the remedy if the service's sandbox makes it read-only.
pub(super) fn check_writable(data_dir: &Path) -> Result<(), CliError> {
    let probe = std::fs::create_dir_all(data_dir).and_then(|()| tempfile::tempfile_in(data_dir));
    match probe {
        Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {
            let dir = data_dir.display();
            Err(CliError::new(format!(
                "log.dirs={dir} is read-only. Under systemd, create the directory for the service's account, run \
                 `systemctl edit highwater`, and add ReadWritePaths={dir} to the section [Service]"
            )))
        }
        // The node reports other errors when it opens the directory, and it can start on a full disk.
        _ => Ok(()),
    }
}

fn is_data_dir_set(config: &NodeConfig) -> bool {
    ["log.dirs", "log.dir"].iter().any(|name| config.origins.contains_key(*name))
}

/// Whether a node has used `dir`. Either entry suffices, because the node can rebuild the other one.
fn has_node_data(dir: &Path) -> bool {
    ["meta.properties", "__cluster_metadata-0"].iter().any(|name| dir.join(name).exists())
}

/// Whether both paths lead to one directory, also through a symbolic link or a bind mount.
fn is_same_directory(first: &Path, second: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let identity = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    first == second || identity(first).is_some_and(|first| identity(second) == Some(first))
}

fn is_temporary(dir: &Path) -> bool {
    dir.starts_with("/tmp") || dir.starts_with("/var/tmp")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn choose(log_dirs: Option<&Path>, default: &Path) -> Result<(PathBuf, Option<String>), CliError> {
        let mut loader = ConfigLoader::new();
        if let Some(dir) = log_dirs {
            loader = loader.set_argument(&format!("log.dirs={}", dir.display()));
        }
        let (loader, warning) = apply(loader, default.to_str().unwrap())?;
        Ok((loader.finish().unwrap().data_dir, warning))
    }

    fn add_node_data(dir: &Path) {
        std::fs::create_dir_all(dir).unwrap();
        std::fs::write(dir.join("meta.properties"), "version=1\nnode.id=1\n").unwrap();
    }

    #[test]
    fn log_dirs_applies_unless_the_default_directory_has_data() {
        let root = tempfile::tempdir().unwrap();
        let default = root.path().join("default");
        let disk = root.path().join("disk");
        assert_eq!(choose(None, &default).unwrap(), (default.clone(), None));
        assert_eq!(choose(Some(&disk), &default).unwrap(), (disk.clone(), None));

        std::fs::create_dir_all(default.join("__cluster_metadata-0")).unwrap();
        for ignored in [&disk, Path::new("/disk1,/disk2")] {
            let (chosen, warning) = choose(Some(ignored), &default).unwrap();
            assert_eq!(chosen, default);
            assert!(warning.unwrap().contains("log.dirs"));
        }
        let link = root.path().join("link");
        std::os::unix::fs::symlink(&default, &link).unwrap();
        assert_eq!(choose(Some(&link), &default).unwrap(), (default.clone(), None));

        add_node_data(&disk);
        assert!(choose(Some(&disk), &default).unwrap_err().to_string().contains("both log.dirs"));
    }

    #[test]
    fn a_service_refuses_a_temporary_directory() {
        let error = choose(Some(Path::new("/tmp/kafka-logs")), Path::new("/nonexistent/highwater"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("temporary directory"), "{error}");
    }
}
