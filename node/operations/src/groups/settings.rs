//! Reads the settings of groups.

use crate::CliError;
use crate::client::Client;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult};

/// The resource type of a group in requests about settings.
pub const GROUP: i8 = 32;

/// The settings of one group by name, or the broker's error.
pub type Settings = Result<SortedMap<String, String>, CliError>;

/// Reads the effective values of the named settings for each group. Omits settings without a value.
pub async fn read_all(
    cluster: &Client,
    groups: impl IntoIterator<Item = String>,
    names: &[&str],
) -> Result<Vec<(String, Settings)>, CliError> {
    let resource = |resource_name: String| DescribeConfigsResource {
        resource_type: GROUP,
        resource_name,
        configuration_keys: Some(names.iter().map(|&name| name.to_owned()).collect()),
    };
    let resources: Vec<_> = groups.into_iter().map(resource).collect();
    if resources.is_empty() {
        return Ok(Vec::new());
    }
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let context = "the settings of groups cannot be read";
    let described = cluster.send(&request).await.map_err(|error| CliError::call(context, &error))?;
    let settings = |result: DescribeConfigsResult| {
        let values = result.configs.into_iter().filter_map(|config| Some((config.name, config.value?)));
        let context = format!("the settings of group {} cannot be read", result.resource_name);
        let checked = CliError::unless_ok(&context, result.error_code, result.error_message);
        (result.resource_name, checked.map(|()| values.collect()))
    };
    Ok(described.results.into_iter().map(settings).collect())
}
