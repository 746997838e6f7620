//! Opens pinned maps, and reconciles their entries.

use std::collections::BTreeMap;
use std::path::Path;

use aya::Pod;
use aya::maps::{HashMap, Map, MapData, MapError};

use crate::FenceError;
use crate::error::os_error;
use crate::layout::SHAPES;

/// Opens the map `name` that is pinned in `directory`, if it has this layout's shape.
pub(crate) fn adopt<M>(directory: &Path, name: &'static str) -> Result<M, FenceError>
where
    M: TryFrom<Map, Error = MapError>,
{
    let path = directory.join(name);
    let map = from_pin(&path)?;
    for shape in SHAPES.iter().filter(|shape| shape.name == name) {
        shape.check(&map, &path)?;
    }
    Map::from_map_data(map).and_then(M::try_from).map_err(reading(name))
}

pub(crate) fn from_pin(path: &Path) -> Result<MapData, FenceError> {
    MapData::from_pin(path).map_err(|source| FenceError::Absent { path: path.to_owned(), source })
}

/// Turns the error for a map that is not pinned into `None`. An earlier release may lack the map,
/// or a process was killed while pinning the maps.
pub(crate) fn optional<M>(adopted: Result<M, FenceError>) -> Result<Option<M>, FenceError> {
    match adopted {
        Err(FenceError::Absent { source, .. }) if os_error(&source) == Some(libc::ENOENT) => {
            Ok(None)
        }
        adopted => adopted.map(Some),
    }
}

/// The kernel's ID of the map pinned at `path`.
pub(crate) fn id(path: &Path) -> Result<u32, FenceError> {
    let info = from_pin(path)?.info();
    Ok(info.map_err(|source| FenceError::Absent { path: path.to_owned(), source })?.id())
}

/// Changes the map's entries from `actual` to `wanted`, writing only what differs.
pub(crate) fn reconcile<K: Pod + Ord, V: Pod + PartialEq>(
    map: &mut HashMap<MapData, K, V>,
    name: &'static str,
    actual: &BTreeMap<K, V>,
    wanted: &BTreeMap<K, V>,
) -> Result<(), FenceError> {
    // Remove before adding: the map may be full.
    for key in actual.keys().filter(|key| !wanted.contains_key(key)) {
        remove(map, name, key)?;
    }
    for (key, value) in wanted.iter().filter(|(key, value)| actual.get(key) != Some(value)) {
        map.insert(key, value, 0).map_err(writing(name))?;
    }
    Ok(())
}

/// Removes a key, which may be missing.
pub(crate) fn remove<K: Pod, V: Pod>(
    map: &mut HashMap<MapData, K, V>,
    name: &'static str,
    key: &K,
) -> Result<(), FenceError> {
    match map.remove(key) {
        Err(error) if os_error(&error) != Some(libc::ENOENT) => Err(writing(name)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn reading(map: &'static str) -> impl Fn(MapError) -> FenceError {
    move |source| FenceError::Map { action: "read", map, source }
}

pub(crate) fn writing(map: &'static str) -> impl Fn(MapError) -> FenceError {
    move |source| FenceError::Map { action: "write", map, source }
}
