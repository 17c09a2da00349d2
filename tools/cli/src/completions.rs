//! `ottla completions` and `ottla man`: shell completion scripts and man pages.

use std::path::PathBuf;

use super::called::script_names;
use super::tools::{SHORT, TOOLS};
use crate::failure::Failure;
use crate::output::print;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct CompletionArguments {
    /// The shell to generate the script for
    shell: Shell,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct ManArguments {
    /// The output directory; created if it does not exist
    dir: PathBuf,
}

/// Prints a shell completion script for `ottla` and for the links that `install-links` creates.
pub(crate) fn completions(
    arguments: &CompletionArguments,
    mut command_line: clap::Command,
) -> Result<(), Failure> {
    use clap_complete::Shell as Of;
    let shell = match arguments.shell {
        Shell::Bash => Of::Bash,
        Shell::Zsh => Of::Zsh,
        Shell::Fish => Of::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command_line, "ottla", &mut script);
    let script = String::from_utf8_lossy(&script);
    let verbs = if shell == Of::Fish { fish_verbs() } else { String::new() };
    print(&format!("{}\n{verbs}{}", script.trim_end(), links(arguments.shell)))
}

/// Completes the verbs in fish, for which clap omits positional arguments.
fn fish_verbs() -> String {
    let lines = TOOLS.iter().chain(SHORT).filter_map(|tool| {
        let verbs = Some((tool.spec)().verbs.join(" ")).filter(|verbs| !verbs.is_empty())?;
        Some(format!(
            "complete -c ottla -f -a '{verbs}' -n '__fish_seen_subcommand_from {}; \
             and not __fish_seen_subcommand_from {verbs}'\n",
            tool.name
        ))
    });
    lines.collect()
}

/// Returns the shell script that completes the arguments of each `kafka-NAME` symlink like those of
/// `ottla NAME`.
fn links(shell: Shell) -> String {
    let names = TOOLS.iter().map(|tool| tool.name);
    let both: Vec<[String; 2]> = names.clone().map(script_names).collect();
    let all = both.concat().join(" ");
    match shell {
        Shell::Bash => format!(
            r#"
_ottla_link() {{
    local name=${{1##*/}}
    name=${{name#kafka-}}
    COMP_WORDS=(ottla "${{name%.sh}}" "${{COMP_WORDS[@]:1}}")
    COMP_CWORD=$((COMP_CWORD + 1))
    _ottla ottla "$2" "$3"
}}
complete -F _ottla_link -o bashdefault -o default {all}
"#
        ),
        Shell::Zsh => format!(
            r#"
_ottla_link() {{
    local name=${{${{words[1]:t}}#kafka-}}
    words=(ottla "${{name%.sh}}" "${{(@)words[2,-1]}}")
    (( CURRENT++ ))
    _ottla "$@"
}}
if [ "$funcstack[1]" != "_ottla" ]; then
    compdef _ottla_link {all}
fi
"#
        ),
        Shell::Fish => names
            .zip(both)
            .map(|(name, [short, long])| {
                format!(
                    "complete -c {short} -w 'ottla {name}'\ncomplete -c {long} -w 'ottla {name}'\n"
                )
            })
            .collect(),
    }
}

/// Writes a manual page for each command.
pub(crate) fn man(arguments: &ManArguments, command_line: clap::Command) -> Result<(), Failure> {
    let dir = &arguments.dir;
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command_line, dir));
    written.map_err(|source| Failure::Write { what: dir.display().to_string(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line;

    #[test]
    fn every_link_is_completed_in_every_shell() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = links(shell);
            for tool in TOOLS {
                let [_, name] = script_names(tool.name);
                assert!(script.contains(&format!(" {name}")), "{shell:?} {script}");
            }
        }
    }

    #[test]
    fn bash_completes_a_link_as_the_command_it_stands_for() {
        let mut script = Vec::new();
        let bash = clap_complete::Shell::Bash;
        clap_complete::generate(bash, &mut command_line(), "ottla", &mut script);
        let test_script = format!(
            "{}{}\nCOMP_WORDS=(/bin/kafka-topics.sh --part); COMP_CWORD=1\n\
             _ottla_link /bin/kafka-topics.sh --part /bin/kafka-topics.sh\n\
             printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            String::from_utf8_lossy(&script),
            links(Shell::Bash)
        );
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), test_script).expect("written");
        let bash = std::process::Command::new("bash").arg(file.path()).output().expect("bash");
        let found = String::from_utf8_lossy(&bash.stdout).into_owned();
        assert!(found.lines().any(|word| word == "--partitions"), "{found} {bash:?}");
    }
}
