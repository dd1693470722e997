// The benchmarks' rivals and the starter's bundler are too large to install for their types alone.

declare module "@colyseus/*";
declare module "socket.io*";
declare module "ws";
declare module "vite";
declare module "@vitejs/*";
declare module "*.css";
