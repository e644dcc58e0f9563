/** @type {(props: object) => null} */
export const RecentDeploys = () => null;
