//! Checks that modules have no import cycles, at every directory level. A module is a file together
//! with the directory of the same name. Cargo already rules out cycles between crates.
//!
//! The plugin's commands must not import from each other at all.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::page::repo_path;

/// A module path from the crate root, such as `["gateway", "streams"]`.
type ModulePath = Vec<String>;

/// Reads the code under a directory, excluding tests.
fn read_modules(dir: &Path, parent: &ModulePath, modules: &mut BTreeMap<ModulePath, String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let mut module = parent.clone();
        match name {
            "tests" => continue,
            "lib" | "main" => {}
            _ => module.push(name.to_owned()),
        }
        if path.is_dir() {
            read_modules(&path, &module, modules);
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let text = text.split("#[cfg(test)]\nmod tests").next().unwrap();
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        modules.entry(module).or_default().extend(code);
    }
}

/// Parses the path at the start of `code`, resolves it against the current module, and adds the
/// result to `referenced`. For example, `crate::a::{b, c::D}` adds two paths. Returns the remaining
/// code.
fn resolve_path<'a>(
    mut code: &'a str,
    mut module: ModulePath,
    referenced: &mut BTreeSet<ModulePath>,
) -> &'a str {
    loop {
        code = code.trim_start();
        if code.starts_with('{') {
            while !code.starts_with('}') {
                code = resolve_path(&code[1..], module.clone(), referenced);
                code = &code[code.find([',', '}']).unwrap()..];
            }
            return &code[1..];
        }
        let end = code.find(|c: char| !c.is_alphanumeric() && c != '_');
        let (name, rest) = code.split_at(end.unwrap_or(code.len()));
        match name {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ => module.push(name.to_owned()),
        }
        let Some(rest) = rest.strip_prefix("::") else {
            referenced.insert(module);
            return rest;
        };
        code = rest;
    }
}

/// Returns the paths that a module refers to.
fn referenced_paths(module: &ModulePath, code: &str) -> BTreeSet<ModulePath> {
    let mut referenced = BTreeSet::new();
    for (offset, _) in code
        .match_indices("crate::")
        .chain(code.match_indices("super::"))
    {
        if !code[..offset].ends_with("::") {
            resolve_path(&code[offset..], module.clone(), &mut referenced);
        }
    }
    referenced
}

#[test]
fn modules_have_no_import_cycles() {
    let root = repo_path("");
    let workspace = fs::read_to_string(root.join("Cargo.toml")).unwrap();
    let (_, members) = workspace.split_once("\ndefault-members = [").unwrap();
    let members = members
        .split(']')
        .next()
        .unwrap()
        .split('"')
        .skip(1)
        .step_by(2);

    let mut cycles = Vec::new();
    for member in members {
        let mut modules = BTreeMap::new();
        read_modules(
            &root.join(member).join("src"),
            &ModulePath::new(),
            &mut modules,
        );

        // For each directory, collect the imports between its modules.
        let mut dirs = BTreeMap::<_, BTreeMap<_, BTreeSet<_>>>::new();
        for (importer, code) in &modules {
            for imported in referenced_paths(importer, code) {
                let common_len = importer
                    .iter()
                    .zip(&imported)
                    .take_while(|(a, b)| a == b)
                    .count();
                if importer.len() > common_len
                    && imported.len() > common_len
                    && modules.contains_key(&imported[..=common_len])
                {
                    let imports = dirs.entry(importer[..common_len].join("/")).or_default();
                    imports
                        .entry(importer[common_len].clone())
                        .or_default()
                        .insert(imported[common_len].clone());
                }
            }
        }

        for (dir, mut remaining) in dirs {
            // Repeatedly remove a module that cannot be in a cycle: it imports no remaining module,
            // or no remaining module imports it.
            while let Some(acyclic_module) = remaining.keys().find(|name| {
                !remaining[*name]
                    .iter()
                    .any(|import| remaining.contains_key(import))
                    || !remaining.values().any(|imports| imports.contains(*name))
            }) {
                remaining.remove(&acyclic_module.clone());
            }
            if !remaining.is_empty() {
                cycles.push(format!("{member}/src/{dir}: {:?}", remaining.keys()));
            }
        }
    }

    assert!(
        cycles.is_empty(),
        "these modules import each other in a cycle. Move the shared code into a lower-level \
         module, or pass it as an argument: {cycles:#?}"
    );
}

#[test]
fn no_command_of_the_plugin_imports_from_another() {
    let mut modules = BTreeMap::new();
    let commands = vec!["commands".to_owned()];
    read_modules(&repo_path("plugin/src/commands"), &commands, &mut modules);

    let mut imports = Vec::new();
    for (importer, code) in &modules {
        let own_command = &importer[..2];
        for imported in referenced_paths(importer, code) {
            if imported.starts_with(&commands) && !imported.starts_with(own_command) {
                imports.push(format!(
                    "{} uses {}",
                    importer.join("::"),
                    imported.join("::")
                ));
            }
        }
    }
    assert!(
        imports.is_empty(),
        "move what these commands share out of plugin/src/commands: {imports:#?}"
    );
}
