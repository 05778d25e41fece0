"""The commands of `hypercache`; `MODULES` in `cli.main` names the module of each."""
